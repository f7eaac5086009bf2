"""Arguments and results of the statements that claim, settle, reclaim and delete jobs."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime
from typing import Literal, NamedTuple

from relay.model.delivery import FencingToken, Job
from relay.model.discard import DiscardedJob


class Capacity(NamedTuple):
    """How many jobs of a destination may be claimed, and how many of these may be retries.

    The newest due job is claimed first if it has become due within the last `newest_s` seconds.
    """

    jobs: int
    retries: int
    newest_within_s: float = 0.0


#: A limit for which due jobs wait, other than `max_in_flight`: a rate, `payload_budget_bytes` or `max_in_flight_total`.
#: Or what the replica itself is short of: slots of its `connection_budget`, or resources such as file descriptors.
LimitKind = Literal["rate", "payload", "total", "connections", "resources"]


class Cursor(NamedTuple):
    """A position in a range of due rows: after the row with this (run_at, id)."""

    run_at: datetime | None = None
    id: int = 0


START = Cursor()


@dataclass(frozen=True, slots=True)
class ClaimRange:
    """A part of the due index that a claim scans: at most `width` rows of one destination and priority, after `after`.

    The rows are either first attempts or `retries`. The limits are those of the destination, the same in each of its
    ranges: at most `free` jobs may start, at most `retries_free` of them retries, with at most `payload_bytes` in
    total.
    """

    destination: str
    priority: int
    free: int
    batch_size: int
    after: Cursor = START
    payload_bytes: int = 1 << 40
    retries: bool = False
    retries_free: int = 1 << 30


@dataclass(frozen=True, slots=True)
class ScannedRange:
    """How many due rows a claim locked in one range, and the last of them."""

    destination: str
    priority: int
    rows: int
    last: Cursor
    retries: bool = False


class FirstDue(NamedTuple):
    """A range with due rows, and the position before the one at which a claim should start."""

    destination: str
    priority: int
    retries: bool
    before: Cursor


class PollResult(NamedTuple):
    """What a poll has found: the ranges with due rows, and the seconds until the next job becomes due.

    The seconds are infinite if no job is scheduled. `retrying` has the destinations with retries, whether due or not.
    """

    first_due: list[FirstDue]
    next_due_s: float
    retrying: set[str]


@dataclass(frozen=True, slots=True)
class ClaimResult:
    """The jobs that a claim started, and the ranges that it scanned.

    `left` is how many jobs the whole fleet could still start before this claim, for each destination with such a limit;
    None if another replica was claiming for it.
    """

    jobs: list[Job]
    scanned: list[ScannedRange]
    fleet_slots: Mapping[str, int | None] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class SettleResult:
    """The result of a settle: the settled claims, the next jobs that it started, and the destinations of those now due.

    A batch may have two outcomes of one job: a late one of a claim whose lease has expired, and one of the next claim.
    `discarded` has the jobs that a rule has ended. An endpoint that has failed gets its next probe in `probe_in_s`.
    `recovered_s` has the endpoints that have taken a job after failures, and for how long they had failed.
    """

    tokens: frozenset[FencingToken]
    started: list[Job]
    due: list[str]
    discarded: list[DiscardedJob] = field(default_factory=list)
    probe_in_s: float | None = None
    recovered_s: Mapping[str, float] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class ReclaimedJob:
    """A reclaimed job, and the replica `locked_by` whose lease had expired."""

    id: int
    destination: str
    entity_key: str | None
    status: str
    locked_by: str


class DeletedBatch(NamedTuple):
    """How many rows a batch of retention deleted, and the time of the newest one, where the next batch starts."""

    rows: int
    up_to: datetime | None
