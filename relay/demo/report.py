"""Compares what the receiver got with what the producer committed."""

import json
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import asdict, dataclass, field
from datetime import datetime
from fnmatch import fnmatchcase
from typing import Self

SUBSCRIPTIONS = {"audit": ("*",), "billing": ("order.*",), "warehouse": ("order.paid",)}
POISONED_DESTINATION = "billing"
POISON = '"poison": true'  # the receiver refuses payloads with this text

Lane = tuple[str, str]
Delivery = tuple[str, str]  # destination and idempotency key


@dataclass(frozen=True, slots=True)
class Event:
    """One insert of the producer.

    `committed_s` is the time just before COMMIT was sent, in seconds since 1970. A `poisoned` event goes only to
    POISONED_DESTINATION, which refuses it until its job is dead.
    """

    key: str
    topic: str
    committed_s: float
    poisoned: bool = False


@dataclass(frozen=True, slots=True)
class ReceivedRequest:
    """One request at the receiver, with the times of its start and its response in seconds since 1970.

    A request is `abandoned` if its replica was killed, or reached its deadline, before the response.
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

    id: int
    destination: str | None
    entity: str
    key: str
    status: str


@dataclass(frozen=True, slots=True)
class Latency:
    """Percentiles of the milliseconds from commit to first request; None without any request."""

    p50: float | None
    p99: float | None


@dataclass(frozen=True, slots=True)
class Summary:
    """The result of the demo. A job is one event for one destination.

    Jobs: `lost` were neither accepted nor are in the table; `unfinished` are in the table, but should have been
    delivered; `waiting_behind_dead` are blocked by a dead letter. Requests: `inversions` came out of order or at the
    same time as another one of their lane; `duplicates` came after an accepted one; `unverified` had a wrong signature.
    `phantoms` are deliveries of events that were never committed.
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
        """Whether every promise was kept and only the poisoned jobs are dead."""
        broken = self.lost + self.unfinished + self.inversions + self.phantoms + self.unverified
        return broken == 0 and self.dead == self.poisoned and self.committed > 0

    def as_json(self) -> dict[str, object]:
        """Returns the fields by name, for `json.dumps`."""
        return {**asdict(self), "kept": self.passed}


@dataclass(slots=True)
class _LastRequest:
    """The last request of a lane. `free_s` says when the lane became free for each sequence number."""

    sequence: int = 0
    ended_s: float = 0.0
    accepted: bool = True
    free_s: dict[int, float] = field(default_factory=dict)


@dataclass(slots=True)
class Counters:
    """Counts events and requests; requests are added in the order of their responses."""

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
        """Counts a committed event: each destination that subscribes to its topic must get it."""
        self.events[event.key] = event
        for destination, topics in SUBSCRIPTIONS.items():
            subscribed = any(fnmatchcase(event.topic, topic) for topic in topics)
            if destination == POISONED_DESTINATION if event.poisoned else subscribed:
                self.expected.add((destination, event.key))

    def record_request(self, arrival: ReceivedRequest) -> None:
        """Counts a request."""
        delivery = (arrival.destination, arrival.key)
        self.requests[arrival.destination] += 1
        self.accepted[arrival.destination] += arrival.accepted
        self.unverified += not arrival.verified
        self.duplicates += delivery in self.delivered
        self.retries += delivery in self.first_s and delivery not in self.delivered
        self.first_s.setdefault(delivery, arrival.started_s)
        self.inversions += self._out_of_order(arrival)
        if arrival.accepted:
            self.delivered.add(delivery)

    def _out_of_order(self, arrival: ReceivedRequest) -> bool:
        """Whether the lane went back to an earlier job, started one too early, or had two requests at once.

        A receiver may work on an abandoned request for any length of time, so such a request can only be too early.
        """
        last = self._lanes[arrival.destination, arrival.entity]
        free_s = last.free_s.setdefault(arrival.sequence, last.ended_s)
        if arrival.abandoned and arrival.sequence <= last.sequence:
            return arrival.started_s < free_s
        same = arrival.sequence == last.sequence
        wrong = arrival.sequence < last.sequence or arrival.started_s < last.ended_s or (not same and not last.accepted)
        last.accepted = arrival.accepted or (same and last.accepted)
        last.sequence = arrival.sequence
        if not arrival.abandoned:
            last.ended_s = max(arrival.ended_s, last.ended_s)
        return wrong

    def latency_ms(self) -> Latency:
        """Returns the latency from commit to first request, over all deliveries so far."""
        waits = sorted(
            (started - self.events[key].committed_s) * 1000
            for (_, key), started in self.first_s.items()
            if key in self.events
        )
        return Latency(percentile(waits, 0.50), percentile(waits, 0.99))

    def summary(self, rows: Iterable[JobRow], *, killed_replicas: int, postgres: str) -> Summary:
        """Returns the result, given every row of `outbox.job` at the end."""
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
            first_dead[lane] = min(row.id, first_dead.get(lane, row.id))
    states = {}
    for row in rows:
        behind = first_dead.get((row.destination or "", row.entity), row.id) < row.id
        state = row.status if row.status in {"done", "dead"} else "unfinished"
        if behind and row.status in {"pending", "blocked"}:
            state = "waiting_behind_dead"
        states[row.destination or "", row.key] = state
    return states


def percentile(ordered: Sequence[float], fraction: float) -> float | None:
    """Returns the nearest-rank percentile of sorted values, rounded to 0.01; None without values."""
    if not ordered:
        return None
    return round(ordered[min(int(fraction * len(ordered)), len(ordered) - 1)], 2)
