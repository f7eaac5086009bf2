"""Values for watermarks: saved index positions that let a scan skip dead tuples while vacuum is held back.

See `relay.engine.vacuum`.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from relay.model.claim import FirstDue


class TransactionSnapshot(NamedTuple):
    """The database state that is read just before a scan of jobs, to decide whether saved scan positions are valid.

    `at_s` is the database's time. `era` changes whenever jobs may have appeared before a saved position, as after a
    failover (see watermark_epoch.sql). `transactions` maps each open transaction to whether it is a prepared
    transaction.
    """

    at_s: float
    era: str | None
    transactions: Mapping[str, bool]


@dataclass(frozen=True, slots=True)
class Watermark:
    """A saved index position from which the next scan can continue.

    It is valid only while the database's `era` is unchanged. A failover or an operator action changes the `era`.
    """

    at_s: float
    era: str | None
    #: A `run_at` as a Unix timestamp, or a job id. Transactions that begin later write only after this position.
    position: float
    #: The transactions that were open when this watermark was saved, and so may still write before `position`. Maps
    #: each to a position that was recorded before the transaction began, or to None if there is no such position.
    open: Mapping[str, float | None]
    #: The ids of the jobs that were unfinished, if the scan tracks them.
    ids: Sequence[int] | None = None
    #: The destinations whose jobs are excluded from `ids`.
    left_out: Sequence[str] = ()


class FirstPending(NamedTuple):
    """The first pending job for a destination and priority. `due_in_s` is 0 or negative if the job is already due."""

    row: FirstDue
    due_in_s: float
    paused: bool


class UnfinishedJob(NamedTuple):
    """A job that is waiting, running, or blocking later jobs of its entity.

    `expired` is whether the job's lease has expired. `due_for_s` is None unless the job is due.
    """

    id: int
    destination: str
    entity_key: str | None
    status: str
    expired: bool
    due_for_s: float | None
    has_attempts: bool
    position: int


class UnfinishedListing(NamedTuple):
    """The unfinished jobs in id order, except for the jobs of the `excluded` destinations."""

    jobs: Sequence[UnfinishedJob]
    excluded: Sequence[str]
