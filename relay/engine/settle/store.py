"""Converts between rows and parameters of the SQL statements and values of the model. Pure."""

import math
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from psycopg.types.json import Jsonb

from relay.database.row import Row
from relay.database.statements import Parameters
from relay.endpoints.outcome import EndpointOutcome
from relay.engine.flow.flow_control import FAILURES_TO_OPEN
from relay.model.claim import Claimed, Cursor, FirstDue, Range, Scanned, Settled
from relay.model.delivery import Failure, Job, Settlement, Token
from relay.model.destination import Destination
from relay.model.discard import Discard, Discarded
from relay.model.endpoints import EndpointPolicy


class DeadJob(NamedTuple):
    """A row of blocking_dead.sql or old_dead.sql. `entity_key` is None if the job does not block its lane."""

    id: int
    destination: str
    entity_key: str | None


def claim_parameters(ranges: Sequence[Range], *, narrow: bool) -> Parameters:
    """Returns the ranges as parameters of claim.sql. With `narrow`, the claim reads only one row of each range."""
    return {
        "destinations": [r.destination for r in ranges],
        "priorities": [r.priority for r in ranges],
        "retries": [r.retries for r in ranges],
        "free": [r.free for r in ranges],
        "retries_free": [r.retries_free for r in ranges],
        "widths": [1 if narrow else r.width for r in ranges],
        "after_run_at": [r.after.run_at for r in ranges],
        "after_id": [r.after.id for r in ranges],
        "max_bytes": [r.payload_bytes for r in ranges],
    }


def claimed(rows: Sequence[Row], locked_by: str, sent_s: float, database: str) -> Claimed:
    """Converts the rows of claim.sql, which was sent as `locked_by` at `sent_s` (monotonic).

    Rows with an id are started jobs, the others are scanned ranges.
    """
    jobs, scanned = list[Job](), list[Scanned]()
    for row in rows:
        if row.id is None:
            last = Cursor(row.last_run_at, row.last_id)
            scanned.append(Scanned(row.destination, row.priority, row.scanned, last, row.retries))
        else:
            jobs.append(_job(row, locked_by, sent_s, database))
    return Claimed(jobs, scanned)


def claimed_few(
    rows: Sequence[Row], locked_by: str, sent_s: float, database: str, *, width: int
) -> tuple[list[Job], bool]:
    """Converts the rows of claim_few.sql to the started jobs, and whether others may be due."""
    jobs = [_job(row, locked_by, sent_s, database) for row in rows if row.id is not None]
    due = rows[0].due
    return jobs, due >= width or due > len(jobs)


def first_due(rows: Sequence[Row]) -> tuple[list[FirstDue], float]:
    """Converts the rows of first_due.sql. Its last row has the seconds until the next job becomes due."""
    *due, last = rows
    found = [FirstDue(row.destination, row.priority, row.retries, Cursor(row.run_at, row.id - 1)) for row in due]
    return found, math.inf if last.next_due_s is None else last.next_due_s


def _job(row: Row, locked_by: str, sent_s: float, database: str, chained: int = 0) -> Job:
    """Returns a started job from a row of claim.sql, claim_few.sql or settle_lanes.sql."""
    # This runs for every job, and `Row.into` or keyword arguments would take several times as long.
    return Job(
        row.id,
        row.destination,
        row.topic,
        row.entity_key,
        row.idempotency_key,
        row.content_type,
        row.body,
        row.headers or {},
        row.attempts,
        row.claims,
        row.max_attempts,
        row.traceparent,
        row.tracestate,
        row.redrive,
        chained,
        locked_by,
        sent_s - row.waited_s,
        math.inf if row.expires_in_s is None else sent_s + row.expires_in_s,
        row.revived,
        row.tenant,
        row.endpoint_version,
        database,
    )


def without_content(row: Row) -> Job:
    """Returns the job in a row of unread.sql."""
    return row.into(Job, topic="", idempotency_key="", content_type="", body=b"", headers={})


def token_parameters(tokens: Sequence[Token]) -> Parameters:
    """Returns the fencing tokens of the claims that a statement is about."""
    return {
        "ids": [id_ for id_, _, _ in tokens],
        "claims": [claims for _, claims, _ in tokens],
        "locked_by": [locked_by for _, _, locked_by in tokens],
    }


def outcome_parameters(batch: Sequence[Settlement], *, keep_done: bool = True, patient: bool = True) -> Parameters:
    """Returns what settle.sql writes to outbox.job, and how long it may wait for a row lock."""
    return {
        **token_parameters([s.job.token for s in batch]),
        "keep_done": keep_done,
        "lock_timeout": _lock_timeout(patient=patient),
        "statuses": [s.status for s in batch],
        "delays_s": [s.run_at_offset_s for s in batch],
        "charged": [s.charged for s in batch],
        "holds_lane": [s.status == "pending" or s.holds_lane for s in batch],
        "answers": [s.answer and str(s.answer) for s in batch],
    }


def _lock_timeout(*, patient: bool) -> str:
    return "500ms" if patient else "20ms"


def discard_parameters(discards: Sequence[Discard]) -> Parameters:
    """Returns the parameters of discard_waiting.sql: one array for each column."""
    return {
        "ids": [each.id for each in discards],
        "reasons": [each.reason for each in discards],
        "superseded_by": [each.superseded_by for each in discards],
    }


def discarded_parameters(batch: Sequence[Settlement], *, patient: bool = True) -> Parameters:
    """Returns what settle_discarded.sql writes, and how long it may wait for a row lock."""
    discards = [s.discard for s in batch if s.discard is not None]
    if len(discards) < len(batch):
        raise ValueError("a settle cannot write discards together with other outcomes")
    return {
        **discard_parameters(discards),
        **token_parameters([s.job.token for s in batch]),
        "max_ages_s": [each.max_age_s for each in discards],
        "lock_timeout": _lock_timeout(patient=patient),
    }


def failure_parameters(batch: Sequence[Settlement]) -> Parameters:
    """Returns the parameters with which settle.sql writes the batch's failed attempts to outbox.attempt."""
    failed: list[tuple[int, int, Failure]] = [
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
    }


def lane_parameters(lanes: Mapping[tuple[str, str], bool], *, settled: bool = False) -> Parameters:
    """Returns lanes for settle_lanes.sql, sorted, each with whether its next job may start here.

    `settled` says that the statement follows a settle of their running jobs.
    """
    ordered = sorted(lanes.items())
    return {
        "destinations": [destination for (destination, _), _ in ordered],
        "entity_keys": [entity_key for (_, entity_key), _ in ordered],
        "chains": [chain for _, chain in ordered],
        "settled": settled,
    }


def lanes_of(batch: Sequence[Settlement]) -> dict[tuple[str, str], bool]:
    """Returns the lanes of a batch, each with whether its next job may start here."""
    return {(s.job.destination, s.job.entity_key): s.chain for s in batch if s.job.entity_key is not None}


def settled(
    rows: Sequence[Row], lanes: Sequence[Row], batch: Sequence[Settlement], locked_by: str, sent_s: float, database: str
) -> Settled:
    """Converts the rows of settle.sql and settle_lanes.sql, sent as `locked_by` at `sent_s` (monotonic)."""
    chained = {(s.job.destination, s.job.entity_key): s.job.chained + 1 for s in batch if s.chain}
    started, due = list[Job](), list[str]()
    for row in lanes:
        if row.started:
            started.append(_job(row, locked_by, sent_s, database, chained[row.destination, row.entity_key]))
        else:
            due.append(row.destination)
    return Settled(frozenset({batch[row.ordinal - 1].job.token for row in rows}), started, due)


def with_discarded(written: Settled, rows: Sequence[Row]) -> Settled:
    """Adds the rows of settle_discarded.sql to their result. Those without a reason were released, and are due."""
    discarded = [row.into(Discarded) for row in rows if row.discard_reason is not None]
    released = [row.destination for row in rows if row.discard_reason is None]
    return Settled(written.tokens, written.started, [*written.due, *released], discarded)


def policy_parameters(destinations: Sequence[Destination]) -> Parameters:
    """Returns the policy of each destination for reclaim.sql."""
    return {
        "destinations": [d.name for d in destinations],
        "max_attempts": [d.retry.max_attempts for d in destinations],
        "blocks": [d.on_dead == "block" for d in destinations],
    }


def endpoint_parameters(outcomes: Sequence[EndpointOutcome], policy: EndpointPolicy) -> Parameters:
    """Returns what endpoint_outcomes.sql writes, and the limits by which it decides."""
    return {
        "names": [each.name for each in outcomes],
        "versions": [each.version for each in outcomes],
        "delivered": [each.delivered for each in outcomes],
        "answered": [each.answered for each in outcomes],
        "gone": [each.gone for each in outcomes],
        "failures": [each.failures for each in outcomes],
        "errors": [each.error and each.error.replace("\0", "\ufffd") for each in outcomes],
        "waits_s": [each.wait_s for each in outcomes],
        "retries_s": [each.retry_s for each in outcomes],
        "erred": [each.erred for each in outcomes],
        "at_once": [each.learned and each.learned.at_once for each in outcomes],
        "per_s": [each.learned and each.learned.per_s for each in outcomes],
        "failures_to_probe": FAILURES_TO_OPEN,
        "probe_cap_s": policy.probe_cap_s,
        "failing_after_s": policy.template.failing_after_s,
        "disable_after_s": policy.disable_after_s,
    }


def as_jsonb(value: object) -> object:
    """Wraps a value for a parameter of type jsonb."""
    return Jsonb(value)
