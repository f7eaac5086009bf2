"""What replicas tell each other through the database."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Literal


@dataclass(frozen=True, slots=True)
class Peer:
    """A live replica, as a beat found it.

    `knows` is whether it has read the row of the replica that asks. `rate_totals` has the `rate_per_s_total` of each
    destination that has one, and `held` the end of each wait that a receiver requested from it, in seconds since the
    epoch.
    """

    name: str
    knows: bool
    rate_totals: Mapping[str, float]
    held: Mapping[str, float]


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
