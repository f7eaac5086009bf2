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
# It names a column of _ADDED only if a job has a value for it, so that it also works before that column's migration.
_INSERT: LiteralString = """
INSERT INTO outbox.job (topic, payload, entity_key, destination, body, content_type, headers, idempotency_key,
                        run_at, priority, max_attempts, traceparent, tracestate{added})
SELECT j.topic, j.payload::json, j.entity_key, j.destination, j.body, j.content_type, j.headers::jsonb,
       j.idempotency_key, j.run_at, j.priority, j.max_attempts, j.traceparent, j.tracestate{added}
  FROM unnest({arrays})
  WITH ORDINALITY AS j (topic, payload, entity_key, destination, body, content_type, headers, idempotency_key,
                        run_at, priority, max_attempts, traceparent, tracestate{added}, place)
 ORDER BY j.place
RETURNING id"""
_ADDED: dict[LiteralString, LiteralString] = {"expires_at": "timestamptz[]", "tenant": "text[]"}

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
    tenant: str | None = None

    def __post_init__(self) -> None:
        """Raises TypeError or ValueError for values that a driver would misread or refuse with a less clear error."""
        if self.payload is not None and not isinstance(self.payload, str):
            raise TypeError(
                f"payload of {self.topic!r} must be JSON text, not {type(self.payload).__name__}; pass json.dumps(…)"
            )
        if self.tenant is not None and not isinstance(self.tenant, str):
            raise TypeError(f"tenant of {self.topic!r} must be text, not {type(self.tenant).__name__}; pass str(…)")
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
    return _statement(jobs, _PSYCOPG, "%s::{kind}"), list(_columns(jobs).values())


def asyncpg(*jobs: Job) -> tuple[object, ...]:
    """Returns the arguments for asyncpg's `fetch`; the rows are those of `psycopg`."""
    return _statement(jobs, _ASYNCPG, "${number}::{kind}"), *_columns(jobs).values()


def sqlalchemy(*jobs: Job) -> "tuple[TextClause, dict[str, list[object]]]":
    """Returns the arguments for `execute` of SQLAlchemy, sync or async; the rows are those of `psycopg`."""
    from sqlalchemy import text  # noqa: PLC0415 - only needed by callers of this function

    return text(_statement(jobs, _SQLALCHEMY, "CAST(:{name} AS {kind})")), _columns(jobs)


def _statement(jobs: tuple[Job, ...], arrays: LiteralString, added_array: LiteralString) -> LiteralString:
    added: LiteralString = ""
    for number, name in zip(("14", "15"), _added(jobs), strict=False):
        arrays += ", " + added_array.format(number=number, name=name, kind=_ADDED[name])
        added += ", " + name
    return _INSERT.format(arrays=arrays, added=added)


def _added(jobs: tuple[Job, ...]) -> list[LiteralString]:
    return [name for name in _ADDED if any(getattr(job, name) is not None for job in jobs)]


def _columns(jobs: tuple[Job, ...]) -> dict[str, list[object]]:
    if not jobs:
        raise ValueError("no job to insert: pass at least one")
    names = [*(name for name in Job.__slots__ if name not in _ADDED), *_added(jobs)]
    traced = _traced(jobs)
    columns = {name: [getattr(job, name) for job in traced] for name in names}
    columns["headers"] = [None if job.headers is None else json.dumps(dict(job.headers)) for job in traced]
    return columns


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
