"""What replicas tell each other through the database."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Literal

#: The pause between two heartbeats, in seconds.
HEARTBEAT_S = 5.0
#: For how long a replica counts after its last heartbeat, in seconds. Statements get it as the parameter `alive`.
#: Replicas of all releases must agree on it, and so must the schema's functions, which run without the relay.
HEARTBEAT_TTL_S = 3 * HEARTBEAT_S


@dataclass(frozen=True, slots=True)
class Peer:
    """A live replica, as a heartbeat found it.

    `knows` is whether it has read the row of the replica that asks. `rate_totals` has the `rate_per_s_total` of each
    destination that has one. `started_us` is its start in microseconds since the epoch. `unserved` has the asking
    replica's destinations that it does not serve.
    """

    name: str
    has_seen_us: bool
    rate_totals: Mapping[str, float]
    started_us: int = 0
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
    """Live replicas have disagreed `about` a destination for `for_s` seconds.

    Each of the `groups` has the names of replicas that agree with each other.
    """

    about: list[Literal["url", "secrets"]]
    groups: list[list[str]]
    for_s: float
