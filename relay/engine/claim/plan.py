"""The claims that the policy asks for. The claimer sends one, and gives it back to the policy with its result."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from relay.engine.claim.schedule import Schedule
from relay.model.claim import Capacity, Range


class Turn(NamedTuple):
    """A destination whose claim is due, with the capacity that it had free at that time."""

    name: str
    schedule: Schedule
    capacity: Capacity


@dataclass(frozen=True, slots=True)
class ShortClaim:
    """A claim for one destination, which starts at most `width` jobs of each range (claim_few.sql)."""

    turn: Turn
    width: int
    began_s: float


@dataclass(frozen=True, slots=True)
class LongClaim:
    """A claim that searches `ranges` for one or more destinations (claim.sql).

    `shares` has the payload bytes that each destination may claim. `totals` has the `max_in_flight_total` of each
    destination that has one.
    """

    turns: Sequence[Turn]
    ranges: Sequence[Range]
    shares: Mapping[str, int]
    totals: Mapping[str, int]
    began_s: float

    @property
    def payload_bytes(self) -> int:
        """The payload bytes that all destinations together may claim."""
        return sum(self.shares.values())
