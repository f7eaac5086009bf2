"""The shared test oracle for job loss, ordering and overlap. It imports no relay code, so it shares no bugs with it.

It checks three rules for each lane:

- A committed job is *lost* unless one of its requests was accepted.
- A request is an *inversion* if a request for a later job began before it. This includes duplicates, because a lane
  advances only when its job is settled, and a settled job is never sent again.
- A request *overlaps* if it began while a request for another job was open.

A redriven or replayed job is deliberately sent out of order and marked as such, so only the last rule applies to it. A
scenario that causes other expected violations, for example by freezing a replica, must exclude those requests itself.
"""

from collections import defaultdict
from collections.abc import Hashable, Iterable, Iterator
from dataclasses import dataclass, field
from typing import Any, Protocol


@dataclass(frozen=True, slots=True)
class Request:
    """One delivery attempt as the receiver saw it. Requests without times are ordered as they are passed in.

    `job` is unique within `database`, and increases within `lane`, which is None for an unordered job. The request was
    open at least until `ended_s`, if that is known. `source` is the scenario's original record of the request.
    """

    job: int
    lane: Hashable | None = None
    began_s: float = 0.0
    ended_s: float | None = None
    is_accepted: bool = True
    is_redrive: bool = False
    database: str | None = None
    source: Any = field(default=None, compare=False, repr=False)


class Recorded(Protocol):
    """The attributes of `tests.support.receiver.Arrival` that the oracle reads."""

    path: str
    headers: Any
    started: float
    ended: float | None
    awaited: float | None
    status: int | None


def from_arrivals(arrivals: Iterable[Recorded]) -> list[Request]:
    """Converts a `Receiver`'s arrivals to `Request`s, based on their headers. Each destination needs its own path."""
    return [
        Request(
            int(each.headers["Relay-Sequence"]),
            _lane(each),
            each.started,
            each.awaited if each.ended is None else each.ended,
            is_accepted=each.status is not None and 200 <= each.status < 300,
            is_redrive="Relay-Redrive" in each.headers,
            database=each.headers.get("Relay-Database"),
            source=each,
        )
        for each in arrivals
    ]


def _lane(arrival: Recorded) -> Hashable | None:
    entity_key = arrival.headers.get("Relay-Entity-Key")
    return None if entity_key is None else (arrival.headers.get("Relay-Database"), arrival.path, entity_key)


def lost(requests: Iterable[Request], committed: Iterable[int]) -> list[int]:
    """Returns the ids of jobs that were never accepted. `committed` applies to every database that sent a request."""
    accepted: dict[str | None, set[int]] = defaultdict(set)
    for each in requests:
        accepted[each.database].update([each.job] if each.is_accepted else [])
    in_all = set.intersection(*accepted.values()) if accepted else set()
    return sorted(set(committed) - in_all)


def duplicates(requests: Iterable[Request]) -> list[Request]:
    """Returns the requests for jobs that had already been accepted, excluding redrives."""
    accepted, again = set(), []
    for each in _by_time(requests):
        if (job := (each.database, each.lane, each.job)) in accepted and not each.is_redrive:
            again.append(each)
        if each.is_accepted:
            accepted.add(job)
    return again


def inversions(requests: Iterable[Request]) -> list[Request]:
    """Returns the requests that began after a request for a later job of the same lane."""
    behind = []
    for lane in _lanes(each for each in requests if not each.is_redrive):
        highest = lane[0].job
        for each in lane:
            if each.job < highest:
                behind.append(each)
            highest = max(highest, each.job)
    return behind


def overlaps(requests: Iterable[Request]) -> list[tuple[Request, Request]]:
    """Returns pairs of requests for different jobs of a lane, where the second began while the first was open."""
    pairs = []
    for lane in _lanes(requests):
        still_open: list[Request] = []
        for later in lane:
            still_open = [each for each in still_open if each.ended_s is not None and each.ended_s > later.began_s]
            pairs += [(earlier, later) for earlier in still_open if earlier.job != later.job]
            still_open.append(later)
    return pairs


def find_violations(requests: Iterable[Request], committed: Iterable[int] = ()) -> list[str]:
    """Returns a message for each lost job, inversion and overlap."""
    requests = list(requests)
    return [
        *(f"job {job} was committed, and never accepted" for job in lost(requests, committed)),
        *(f"job {each.job} of {each.lane} arrived after a later one" for each in inversions(requests)),
        *(f"job {b.job} of {b.lane} began while job {a.job} was open" for a, b in overlaps(requests)),
    ]


def _by_time(requests: Iterable[Request]) -> list[Request]:
    return sorted(requests, key=lambda each: each.began_s)


def _lanes(requests: Iterable[Request]) -> Iterator[list[Request]]:
    lanes = defaultdict(list)
    for each in _by_time(requests):
        if each.lane is not None:
            lanes[each.lane].append(each)
    return iter(lanes.values())
