"""Builds the INSERT of outbox jobs, for an application to run in its own transaction.

This module opens no connection, runs no statement and commits nothing. It needs only the standard library.

    import outbox_producer as outbox

    with connection.transaction():
        connection.execute("UPDATE orders SET status = 'paid' WHERE id = %s", (42,))
        job = outbox.Job("order.paid", '{"order_id": 42}', entity_key="order-42")
        connection.execute(*outbox.psycopg(job))
"""

import json
import sys
from collections.abc import Mapping
from dataclasses import dataclass, replace
from datetime import datetime
from typing import TYPE_CHECKING, LiteralString

if TYPE_CHECKING:
    from sqlalchemy import TextClause

# The parameters are one array for each field of Job, in order, so the statement is the same for any number of jobs.
# It names `expires_at` only if a job has one, so that it also works before the migration that adds this column.
_INSERT: LiteralString = """
INSERT INTO outbox.job (topic, payload, entity_key, destination, body, content_type, headers, idempotency_key,
                        run_at, priority, max_attempts, traceparent, tracestate{expires_at})
SELECT j.topic, j.payload::json, j.entity_key, j.destination, j.body, j.content_type, j.headers::jsonb,
       j.idempotency_key, j.run_at, j.priority, j.max_attempts, j.traceparent, j.tracestate{expires_at}
  FROM unnest({arrays})
  WITH ORDINALITY AS j (topic, payload, entity_key, destination, body, content_type, headers, idempotency_key,
                        run_at, priority, max_attempts, traceparent, tracestate{expires_at}, place)
 ORDER BY j.place
RETURNING id"""

_PSYCOPG: LiteralString = """
       %s::text[], %s::text[], %s::text[], %s::text[], %s::bytea[], %s::text[], %s::text[], %s::text[],
       %s::timestamptz[], %s::smallint[], %s::integer[], %s::text[], %s::text[]"""
_ASYNCPG: LiteralString = """
       $1::text[], $2::text[], $3::text[], $4::text[], $5::bytea[], $6::text[], $7::text[], $8::text[],
       $9::timestamptz[], $10::smallint[], $11::integer[], $12::text[], $13::text[]"""
_SQLALCHEMY: LiteralString = """
       CAST(:topic AS text[]), CAST(:payload AS text[]), CAST(:entity_key AS text[]), CAST(:destination AS text[]),
       CAST(:body AS bytea[]), CAST(:content_type AS text[]), CAST(:headers AS text[]),
       CAST(:idempotency_key AS text[]), CAST(:run_at AS timestamptz[]), CAST(:priority AS smallint[]),
       CAST(:max_attempts AS integer[]), CAST(:traceparent AS text[]), CAST(:tracestate AS text[])"""


@dataclass(frozen=True, slots=True)
class Job:
    """One event. The fields are the columns described in `docs/produce/contract.md`, and None is NULL.

    `payload` is JSON text, which is stored and sent unchanged. If neither `traceparent` nor `tracestate` is given, both
    are taken from OpenTelemetry's current span, if there is one when the statement is built.
    """

    topic: str
    payload: str | None = None
    entity_key: str | None = None
    destination: str | None = None
    body: bytes | None = None
    content_type: str | None = None
    headers: Mapping[str, str] | None = None
    idempotency_key: str | None = None
    run_at: datetime | None = None
    priority: int | None = None
    max_attempts: int | None = None
    traceparent: str | None = None
    tracestate: str | None = None
    expires_at: datetime | None = None

    def __post_init__(self) -> None:
        """Raises TypeError or ValueError for values that a driver would misread or refuse with a less clear error."""
        if self.payload is not None and not isinstance(self.payload, str):
            raise TypeError(
                f"payload of {self.topic!r} must be JSON text, not {type(self.payload).__name__}; pass json.dumps(…)"
            )
        if self.payload is None and self.body is None:
            raise ValueError(f"{self.topic!r} has neither payload nor body; pass one")
        if self.payload is not None and self.body is not None:
            raise ValueError(f"{self.topic!r} has both payload and body; pass one")
        for name, at in (("run_at", self.run_at), ("expires_at", self.expires_at)):
            if at is not None and at.utcoffset() is None:
                raise ValueError(f"{name} of {self.topic!r} has no time zone: {at}; pass datetime(…, tzinfo=…)")


def psycopg(*jobs: Job) -> tuple[LiteralString, list[list[object]]]:
    """Returns the arguments for `execute` of a sync or async psycopg connection or cursor.

    The statement returns one row for each job, in order: the id of its first row in `outbox.job`, which has one for
    each subscriber.
    """
    return _statement(jobs, _PSYCOPG, "%s::timestamptz[]"), _columns(jobs)


def asyncpg(*jobs: Job) -> tuple[object, ...]:
    """Returns the arguments for asyncpg's `fetch`; the rows are those of `psycopg`."""
    return _statement(jobs, _ASYNCPG, "$14::timestamptz[]"), *_columns(jobs)


def sqlalchemy(*jobs: Job) -> "tuple[TextClause, dict[str, list[object]]]":
    """Returns the arguments for `execute` of SQLAlchemy, sync or async; the rows are those of `psycopg`."""
    from sqlalchemy import text  # noqa: PLC0415 - only needed by callers of this function

    statement = _statement(jobs, _SQLALCHEMY, "CAST(:expires_at AS timestamptz[])")
    return text(statement), dict(zip(Job.__slots__, _columns(jobs), strict=False))


def _statement(jobs: tuple[Job, ...], arrays: LiteralString, expiry_array: LiteralString) -> LiteralString:
    if _any_expires(jobs):
        return _INSERT.format(arrays=f"{arrays}, {expiry_array}", expires_at=", expires_at")
    return _INSERT.format(arrays=arrays, expires_at="")


def _any_expires(jobs: tuple[Job, ...]) -> bool:
    return any(job.expires_at is not None for job in jobs)


def _columns(jobs: tuple[Job, ...]) -> list[list[object]]:
    if not jobs:
        raise ValueError("no job to insert: pass at least one")
    rows = [_row(each) for each in _traced(jobs)]
    *columns, expiries = (list(column) for column in zip(*rows, strict=True))
    return [*columns, expiries] if _any_expires(jobs) else columns


def _row(job: Job) -> list[object]:
    values = {name: getattr(job, name) for name in Job.__slots__}
    values["headers"] = None if job.headers is None else json.dumps(dict(job.headers))
    return list(values.values())


def _traced(jobs: tuple[Job, ...]) -> list[Job]:
    # Not imported here: a program that has not imported OpenTelemetry has no current span.
    trace = sys.modules.get("opentelemetry.trace")
    span = trace.get_current_span().get_span_context() if trace else None
    if span is None or not span.is_valid:
        return list(jobs)
    # https://www.w3.org/TR/trace-context/#traceparent-header
    traceparent = f"00-{span.trace_id:032x}-{span.span_id:016x}-{span.trace_flags:02x}"
    tracestate = span.trace_state.to_header() or None
    return [
        replace(job, traceparent=traceparent, tracestate=tracestate)
        if job.traceparent is None and job.tracestate is None
        else job
        for job in jobs
    ]
