"""The information that replicas (relay processes) exchange through the database."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Literal

#: The interval between heartbeats, in seconds.
HEARTBEAT_S = 5.0
#: How long a replica is considered alive after its last heartbeat, in seconds. SQL statements receive it as the
#: parameter `alive`. It must be the same in all releases and in the schema's SQL functions, which run without the
#: relay.
HEARTBEAT_TTL_S = 3 * HEARTBEAT_S


@dataclass(frozen=True, slots=True)
class Peer:
    """A live replica, as read by this replica's heartbeat."""

    name: str
    #: Whether the peer has read this replica's row, and so takes this replica into account.
    has_seen_us: bool
    #: The peer's `rate_per_s_total` for each destination that sets it.
    rate_totals: Mapping[str, float]
    #: The peer's start time in microseconds since the epoch.
    started_us: int = 0
    #: The destinations that this replica serves but the peer does not.
    unserved: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True)
class Fingerprint:
    """The hashes of a destination's URL and signing secrets, which `replica` published `age_s` seconds ago."""

    replica: str
    url: str
    secrets: frozenset[str]
    age_s: float


@dataclass(frozen=True, slots=True)
class Disagreement:
    """Live replicas have had different settings for a destination for `for_s` seconds.

    `about` lists the settings that differ. Each list in `groups` names replicas that agree with each other.
    """

    about: list[Literal["url", "secrets"]]
    groups: list[list[str]]
    for_s: float
