"""Checks the requests that the receiver recorded against the events that the producer committed.

A *lane* is the ordered sequence of jobs for one destination and entity.
"""

import json
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import asdict, dataclass, field
from datetime import datetime
from fnmatch import fnmatchcase
from typing import Self

SUBSCRIPTIONS = {"audit": ("*",), "billing": ("order.*",), "warehouse": ("order.paid",)}
POISONED_DESTINATION = "billing"
POISON = '"poison": true'  # the receiver rejects payloads that contain this text

Lane = tuple[str, str]  # destination and entity key
Delivery = tuple[str, str]  # destination and idempotency key


@dataclass(frozen=True, slots=True)
class Event:
    """One event that the producer committed.

    `committed_s` is the Unix time just before COMMIT was sent. A `poisoned` event goes only to POISONED_DESTINATION,
    which always rejects it, so its job becomes a dead letter.
    """

    key: str
    topic: str
    committed_s: float
    poisoned: bool = False


@dataclass(frozen=True, slots=True)
class ReceivedRequest:
    """One request recorded by the receiver. `started_s` and `ended_s` are Unix times.

    A request is `abandoned` if its replica timed out or was killed before the response was sent.
    """

    destination: str
    entity: str
    sequence: int
    key: str
    started_s: float
    ended_s: float
    accepted: bool
    verified: bool
    abandoned: bool = False

    @classmethod
    def parse(cls, line: str) -> Self:
        """Reads a line of `relay listen --json`."""
        received = json.loads(line)
        started_s = datetime.fromisoformat(received["received_at"]).timestamp()
        return cls(
            destination=received["path"].removeprefix("/"),
            entity=received["entity_key"] or "",
            sequence=received["sequence"],
            key=received["key"],
            started_s=started_s,
            ended_s=started_s + received["duration_s"],
            accepted=received["status"] == 204,
            verified=received["signature"] == "valid",
            abandoned=received["status"] is None,
        )


@dataclass(frozen=True, slots=True)
class JobRow:
    """One row of `outbox.job`."""

    position: int
    destination: str | None
    entity: str
    key: str
    status: str


@dataclass(frozen=True, slots=True)
class Latency:
    """Percentiles of the time from commit to first request, in milliseconds. None if there were no requests."""

    p50: float | None
    p99: float | None


@dataclass(frozen=True, slots=True)
class Summary:
    """The result of the demo. A job is one event for one destination.

    Job counts: `lost` jobs were never accepted, and are either missing from the table or marked as done. `unfinished`
    jobs are still waiting, but should have been delivered. `waiting_behind_dead` jobs are blocked by a dead letter.
    `phantoms` were sent although their event was never committed.

    Request counts: `inversions` arrived out of order or overlapped another request in their lane. `duplicates` repeated
    an accepted request. `unverified` requests had an invalid signature.
    """

    committed: int
    delivered: int
    lost: int
    unfinished: int
    duplicates: int
    inversions: int
    phantoms: int
    unverified: int
    retries: int
    dead: int
    poisoned: int
    waiting_behind_dead: int
    rolled_back: int
    killed_replicas: int
    latency_ms: Latency
    postgres: str

    @property
    def passed(self) -> bool:
        """Whether jobs were committed, all guarantees held, and only the poison jobs are dead."""
        violations = self.lost + self.unfinished + self.inversions + self.phantoms + self.unverified
        return violations == 0 and self.dead == self.poisoned and self.committed > 0

    def as_json(self) -> dict[str, object]:
        """Returns the fields by name, for `json.dumps`."""
        return {**asdict(self), "kept": self.passed}


@dataclass(slots=True)
class _LastRequest:
    """The last request for one destination and entity.

    `free_s` maps each job's sequence number to the time when the request before that job's first request ended.
    """

    sequence: int = 0
    ended_s: float = 0.0
    accepted: bool = True
    free_s: dict[int, float] = field(default_factory=dict)


@dataclass(slots=True)
class Counters:
    """Counts events and requests. Requests must be recorded in the order of their responses."""

    events: dict[str, Event] = field(default_factory=dict)
    rolled_back: int = 0
    expected: set[Delivery] = field(default_factory=set)
    delivered: set[Delivery] = field(default_factory=set)
    first_s: dict[Delivery, float] = field(default_factory=dict)
    requests: Counter[str] = field(default_factory=Counter)
    accepted: Counter[str] = field(default_factory=Counter)
    retries: int = 0
    duplicates: int = 0
    inversions: int = 0
    unverified: int = 0
    _lanes: dict[Lane, _LastRequest] = field(default_factory=lambda: defaultdict(_LastRequest))

    def record_commit(self, event: Event) -> None:
        """Records a committed event, and expects a delivery to each destination that subscribes to its topic."""
        self.events[event.key] = event
        for destination, topics in SUBSCRIPTIONS.items():
            subscribed = any(fnmatchcase(event.topic, topic) for topic in topics)
            if destination == POISONED_DESTINATION if event.poisoned else subscribed:
                self.expected.add((destination, event.key))

    def record_request(self, request: ReceivedRequest) -> None:
        """Counts a request."""
        delivery = (request.destination, request.key)
        self.requests[request.destination] += 1
        self.accepted[request.destination] += request.accepted
        self.unverified += not request.verified
        self.duplicates += delivery in self.delivered
        self.retries += delivery in self.first_s and delivery not in self.delivered
        self.first_s.setdefault(delivery, request.started_s)
        self.inversions += self._out_of_order(request)
        if request.accepted:
            self.delivered.add(delivery)

    def _out_of_order(self, request: ReceivedRequest) -> bool:
        """Whether the request violates the ordering of its destination and entity.

        It does if it is for an older job than the last request, overlaps that request, or is for a new job although the
        previous job was not accepted. The receiver can log an abandoned request arbitrarily late. If its job or a later
        job was already seen, such a request only has to start after the requests for earlier jobs ended.
        """
        last = self._lanes[request.destination, request.entity]
        free_s = last.free_s.setdefault(request.sequence, last.ended_s)
        if request.abandoned and request.sequence <= last.sequence:
            return request.started_s < free_s
        same_job = request.sequence == last.sequence
        out_of_order = (
            request.sequence < last.sequence or request.started_s < last.ended_s or (not same_job and not last.accepted)
        )
        last.accepted = request.accepted or (same_job and last.accepted)
        last.sequence = request.sequence
        if not request.abandoned:
            last.ended_s = max(request.ended_s, last.ended_s)
        return out_of_order

    def latency_ms(self) -> Latency:
        """Returns the latency from commit to first request, over all deliveries so far."""
        latencies_ms = sorted(
            (started - self.events[key].committed_s) * 1000
            for (_, key), started in self.first_s.items()
            if key in self.events
        )
        return Latency(percentile(latencies_ms, 0.50), percentile(latencies_ms, 0.99))

    def summary(self, rows: Iterable[JobRow], *, killed_replicas: int, postgres: str) -> Summary:
        """Returns the demo's summary. `rows` is the final content of `outbox.job`."""
        states = job_states(rows)
        missing = Counter(states.get(delivery, "lost") for delivery in self.expected - self.delivered)
        return Summary(
            committed=len(self.expected),
            delivered=len(self.delivered & self.expected),
            # A job that is "done" without an accepted request is lost too.
            lost=missing["lost"] + missing["done"],
            unfinished=missing["unfinished"],
            duplicates=self.duplicates,
            inversions=self.inversions,
            phantoms=sum(key not in self.events for _, key in self.first_s),
            unverified=self.unverified,
            retries=self.retries,
            dead=sum(state == "dead" for state in states.values()),
            poisoned=sum(event.poisoned for event in self.events.values()),
            waiting_behind_dead=missing["waiting_behind_dead"],
            rolled_back=self.rolled_back,
            killed_replicas=killed_replicas,
            latency_ms=self.latency_ms(),
            postgres=postgres,
        )


def job_states(rows: Iterable[JobRow]) -> dict[Delivery, str]:
    """Returns the state of each job in the table: `done`, `dead`, `waiting_behind_dead` or `unfinished`."""
    rows = list(rows)
    first_dead: dict[Lane, int] = {}
    for row in rows:
        if row.status == "dead":
            lane = (row.destination or "", row.entity)
            first_dead[lane] = min(row.position, first_dead.get(lane, row.position))
    states = {}
    for row in rows:
        behind_dead = first_dead.get((row.destination or "", row.entity), row.position) < row.position
        state = row.status if row.status in {"done", "dead"} else "unfinished"
        if behind_dead and row.status in {"pending", "blocked"}:
            state = "waiting_behind_dead"
        states[row.destination or "", row.key] = state
    return states


def percentile(ordered: Sequence[float], fraction: float) -> float | None:
    """Returns the nearest-rank percentile of sorted values, rounded to 0.01; None without values."""
    if not ordered:
        return None
    return round(ordered[min(int(fraction * len(ordered)), len(ordered) - 1)], 2)
