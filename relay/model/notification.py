"""The payload of a NOTIFY on the channel `outbox`: the name of a destination that has due jobs, or a command."""

import enum


class Command(enum.StrEnum):
    """The payloads that name no destination. Each is empty or has a space, so no destination can have it as its name.

    Triggers and the replicas of other releases send and read these texts too, so they never change. Pass `value` to a
    statement, because psycopg sends the name of an enum's member.
    """

    #: A job becomes due within seconds, and the scout has to find out when. The trigger of outbox.job sends it too.
    SCOUT = ""
    #: An operator has ended the waits of a destination, which the next beat reads.
    RESUME = "resume now"
    #: A replay was started or stopped.
    REPLAY = "replay now"
