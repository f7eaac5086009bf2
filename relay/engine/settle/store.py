"""The transaction that writes a batch of outcomes, and starts or unblocks the next job of each lane."""

import operator
import time
from collections.abc import Callable, Sequence
from dataclasses import replace

from relay.database.row import Row
from relay.database.statements import Parameters, Statement
from relay.database.wake import notify_replicas
from relay.engine.lanes.locking import lane_parameters
from relay.engine.lease_owner import LeaseOwner, job_from_row, token_parameters
from relay.model.claim import SettleResult
from relay.model.delivery import AttemptError, Job, Settlement
from relay.model.discard import Discard, DiscardedJob


class SettleStore:
    """Ends the leases of `owner`.

    Destinations that are stored in a table, as endpoints are, keep their health in their row. For them, `health`
    returns one further statement of the transaction, whose result has `probe_in_s` and `recovered_s`.
    """

    def __init__(
        self,
        owner: LeaseOwner,
        *,
        keep_done: bool = True,
        health_statements: Callable[[Sequence[Settlement]], Sequence[Statement]] = lambda _settlements: (),
    ) -> None:
        self._owner = owner
        self._database = owner.database
        self._health = health_statements
        #: Whether delivered jobs stay in the table. Otherwise the settle deletes them.
        self.keep_done = keep_done

    async def settle(self, settlements: Sequence[Settlement], *, wait_for_locks: bool = True) -> SettleResult:
        """Writes outcomes and advances their lanes, in one transaction.

        That takes one round trip. A second one follows if other replicas have to be woken for released jobs.

        The outcome of a claim that is no longer this replica's changes nothing and is missing from the result.

        A `wait_for_locks` settle waits 500 ms for a row that another session has locked, any other 20 ms. After that it raises
        one of CONFLICTS and writes nothing. A `wait_for_locks` settle also does so if an event cannot be written.

        The batch must have only discards or none, since one statement has to lock all its rows, in the order of ids.
        """
        with self._owner.new_lease() as locked_by:
            return await self._settle(settlements, locked_by, wait_for_locks=wait_for_locks)

    async def _settle(self, settlements: Sequence[Settlement], locked_by: str, *, wait_for_locks: bool) -> SettleResult:
        batch = sorted(settlements, key=operator.attrgetter("job.id"))
        touched = batch_lanes(batch)
        lease = {"locked_by": locked_by, "lease_s": self._owner.lease_s}
        lanes_touched = {**lane_parameters(touched, settled=True), **lease}
        advance = [("settle_lanes", lanes_touched)] if touched else []
        if any(s.discard for s in batch):
            sent_s, discards = time.monotonic(), settle_discarded_parameters(batch, wait_for_locks=wait_for_locks)
            ours, *found = await self._database.transact(("settle_discarded", discards), *advance)
            settled = _settled(ours, found[0] if touched else [], batch, locked_by, sent_s, self._owner.database_name)
            return _with_discarded(settled, ours)
        written = outcome_parameters(batch, keep_done=self.keep_done, wait_for_locks=wait_for_locks)
        outcomes = {**written, **failure_parameters(batch), "replica": self._owner.replica}
        gone = {s.job.destination: s.failure.detail for s in batch if s.pauses_destination and s.failure}
        pauses = [
            ("pause", {"name": name, "why": why, "actor": self._owner.replica}) for name, why in sorted(gone.items())
        ]
        dead = [s.job.id for s in batch if s.status == "dead"]
        # Before the pauses, whose events are required too.
        events = [("dead_events", {"ids": dead, "required": wait_for_locks})] if dead or gone else []
        # Before the lanes advance, so that a job which starts there gets its destination's new version.
        health = self._health(settlements)
        answered = [s for s in batch if s.response is not None]
        store = [("store_responses", response_parameters(answered))] if answered else []
        sent_s = time.monotonic()
        ours, *found = await self._database.transact(("settle", outcomes), *health, *advance, *events, *pauses, *store)
        # Other replicas may be able to send released jobs sooner, and those of a destination that has recovered. Only
        # such jobs cost this second round trip.
        sendable = [
            s
            for s in batch
            if (s.health.recovered if s.health else not (s.counts_as_attempt or s.pauses_destination or s.retry))
        ]
        await notify_replicas(self._database, [s.job.destination for s in sendable])
        of_health = found.pop(0)[0] if health else None
        settled = _settled(ours, found[0] if touched else [], batch, locked_by, sent_s, self._owner.database_name)
        if of_health is None:
            return settled
        return replace(settled, probe_in_s=of_health.probe_in_s, recovered_s=of_health.recovered_s or {})

    async def unacked_jobs(self, locked_by: Sequence[str]) -> list[Job]:
        """Returns the jobs that these statements have started, without their content: they can only be released."""
        [found] = await self._database.transact(("unacked_jobs", {"locked_by": list(locked_by)}))
        return [_without_content(row) for row in found]


def _without_content(row: Row) -> Job:
    """Returns the job in a row of unacked_jobs.sql."""
    return row.into(Job, topic="", idempotency_key="", content_type="", body=b"", headers={})


def outcome_parameters(
    batch: Sequence[Settlement], *, keep_done: bool = True, wait_for_locks: bool = True
) -> Parameters:
    """Returns what settle.sql writes to outbox.job, and how long it may wait for a row lock."""
    # Without any retry these arrays stay empty, and unnest fills them with nulls.
    retries = [s.retry for s in batch]
    retries = retries if any(retries) else []
    return {
        **token_parameters([s.job.token for s in batch]),
        "keep_done": keep_done,
        "lock_timeout": _lock_timeout(wait_for_locks=wait_for_locks),
        "statuses": [s.status for s in batch],
        "delays_s": [s.run_at_offset_s for s in batch],
        "charged": [s.counts_as_attempt for s in batch],
        "holds_lane": [s.status == "pending" or s.holds_lane for s in batch],
        "answers": [s.http_status and str(s.http_status) for s in batch],
        "failure_kinds": [each and each.kind for each in retries],
        "failures_begin": [each and each.is_first_failure for each in retries],
        "not_before_s": [each and each.not_before_s for each in retries],
        "early_in_s": [each and each.early_in_s for each in retries],
    }


def _lock_timeout(*, wait_for_locks: bool) -> str:
    return "500ms" if wait_for_locks else "20ms"


def discard_parameters(discards: Sequence[Discard]) -> Parameters:
    """Returns the parameters of discard_waiting.sql: one array for each column."""
    return {
        "ids": [each.id for each in discards],
        "reasons": [each.reason for each in discards],
        "superseded_by": [each.superseded_by for each in discards],
    }


def settle_discarded_parameters(batch: Sequence[Settlement], *, wait_for_locks: bool = True) -> Parameters:
    """Returns what settle_discarded.sql writes, and how long it may wait for a row lock."""
    discards = [s.discard for s in batch if s.discard is not None]
    if len(discards) < len(batch):
        raise ValueError("a settle cannot write discards together with other outcomes")
    return {
        **discard_parameters(discards),
        **token_parameters([s.job.token for s in batch]),
        "max_ages_s": [each.max_age_s for each in discards],
        "lock_timeout": _lock_timeout(wait_for_locks=wait_for_locks),
    }


def failure_parameters(batch: Sequence[Settlement]) -> Parameters:
    """Returns the parameters with which settle.sql writes the batch's failed attempts to outbox.attempt."""
    failed: list[tuple[int, int, AttemptError]] = [
        (ordinal, s.job.attempts, s.failure) for ordinal, s in enumerate(batch, 1) if s.failure is not None
    ]
    failures = [failure for _, _, failure in failed]
    return {
        "failed_ordinals": [ordinal for ordinal, _, _ in failed],
        "failed_attempts": [attempts for _, attempts, _ in failed],
        "error_classes": [f.error_class.value for f in failures],
        # PostgreSQL's text cannot contain NUL, and no answer of a receiver may prevent its outcome from being written.
        "details": [f.detail.replace("\0", "\ufffd") for f in failures],
        "http_statuses": [f.status for f in failures],
        "durations_s": [f.duration_s for f in failures],
        "responses": [f.response for f in failures],
        "trace_ids": [f.trace_id for f in failures],
        "retry_afters_s": [f.retry_after_s for f in failures],
    }


def response_parameters(delivered: Sequence[Settlement]) -> Parameters:
    """Returns the parameters of store_responses.sql."""
    return {
        "ids": [s.job.id for s in delivered],
        "claims": [s.job.claims for s in delivered],
        "delays_s": [s.run_at_offset_s for s in delivered],
        "bodies": [s.response for s in delivered],
    }


def batch_lanes(batch: Sequence[Settlement]) -> dict[tuple[str, str], bool]:
    """Returns the lanes of a batch, each with whether to chain: to start its next job on this replica."""
    return {(s.job.destination, s.job.entity_key): s.chain for s in batch if s.job.entity_key is not None}


def _settled(
    rows: Sequence[Row], lanes: Sequence[Row], batch: Sequence[Settlement], locked_by: str, sent_s: float, source: str
) -> SettleResult:
    """Converts the rows of settle.sql and settle_lanes.sql, sent as `locked_by` at `sent_s` (monotonic)."""
    chained = {(s.job.destination, s.job.entity_key): s.job.chained + 1 for s in batch if s.chain}
    started, due = list[Job](), list[str]()
    for row in lanes:
        if row.started:
            started.append(job_from_row(row, locked_by, sent_s, source, chained[row.destination, row.entity_key]))
        else:
            due.append(row.destination)
    return SettleResult(frozenset({batch[row.ordinal - 1].job.token for row in rows}), started, due)


def _with_discarded(written: SettleResult, rows: Sequence[Row]) -> SettleResult:
    """Adds the rows of settle_discarded.sql to their result. Those without a reason were released, and are due."""
    discarded = [row.into(DiscardedJob) for row in rows if row.discard_reason is not None]
    released = [row.destination for row in rows if row.discard_reason is None]
    return SettleResult(written.tokens, written.started, [*written.due, *released], discarded)
