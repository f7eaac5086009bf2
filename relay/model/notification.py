"""What a NOTIFY on the channel `outbox` says, and the values by which a replica judges what NOTIFYs cost."""

import enum
from typing import NamedTuple


class NotifyCommand(enum.StrEnum):
    """The payloads that name no destination. Each is empty or has a space, so no destination can have it as its name.

    Triggers and the replicas of other releases send and read these texts too, so they never change. Pass `value` to a
    statement, because psycopg sends the name of an enum's member.
    """

    #: A job becomes due within seconds, and the poller has to find out when. The trigger of outbox.job sends it too.
    POLL = ""
    #: An operator has ended the waits of a destination, which the next heartbeat reads.
    RESUME = "resume now"
    #: A replay was started or stopped.
    REPLAY = "replay now"
    #: A replica has lowered the idle flag. idle.sql sends it.
    IDLE_CLEARED = "flag lowered"


class CommitLatency(NamedTuple):
    """How many `seconds` a commit took that waited for the disk. All databases of a server have the same `server`."""

    server: float
    seconds: float


class ProducerActivity(NamedTuple):
    """What the producers of a database have done lately; producer_activity.sql explains the fields."""

    commits: float
    last_id: int
    oldest_transaction: int
    next_transaction: int
