"""The values with which a reader skips dead index entries while vacuum is held back; see `relay.engine.vacuum`."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from relay.model.claim import FirstDue


class TransactionSnapshot(NamedTuple):
    """What a reader learns just before it reads jobs: the database's time, its era (watermark_epoch.sql), and who may write.

    `transactions` has the open transactions, each with whether it is prepared.
    """

    at_s: float
    era: str | None
    transactions: Mapping[str, bool]


@dataclass(frozen=True, slots=True)
class Watermark:
    """How far a reader has come. A position is a `run_at` in seconds since the epoch, or a job id.

    Transactions that begin later write only after `position`. `open` has those that were open already, each with a
    position from before it began, or None if none is known. `ids` are the jobs that were unfinished, if the reader
    keeps them, except those of the destinations that are `left_out`.
    """

    at_s: float
    era: str | None
    position: float
    open: Mapping[str, float | None]
    ids: Sequence[int] | None = None
    left_out: Sequence[str] = ()


class FirstPending(NamedTuple):
    """The first pending row of a range, and the seconds until it is due: 0 or less if it is."""

    row: FirstDue
    due_in_s: float
    paused: bool


class UnfinishedJob(NamedTuple):
    """A job that waits, runs or blocks its lane. `expired` refers to its lease; `due_for_s` is None unless due."""

    id: int
    destination: str
    entity_key: str | None
    status: str
    expired: bool
    due_for_s: float | None
    has_attempts: bool


class UnfinishedListing(NamedTuple):
    """The unfinished jobs, in the order of their ids. It has none of the destinations that are `excluded`."""

    jobs: Sequence[UnfinishedJob]
    excluded: Sequence[str]
