"""Builds the statements for outbox jobs and timers, for an application to run in its own transaction.

This module never connects to the database, executes a statement or commits. It needs only the standard library. `Waker`
notifies the relay over HTTP after a commit, for databases that the relay disconnects from while they are idle.

    import outbox_producer as outbox

    with connection.transaction():
        connection.execute("UPDATE orders SET status = 'paid' WHERE id = %s", (42,))
        job = outbox.Job("order.paid", '{"order_id": 42}', entity_key="orders:42")
        connection.execute(*outbox.psycopg(job))
"""

# Keep this module self-contained: the relay's wheel ships a copy of this file as `relay.producer`.

import contextlib
import http.client
import json
import logging
import math
import os
import re
import ssl
import sys
import threading
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime
from functools import cached_property
from typing import TYPE_CHECKING, Any, LiteralString
from urllib.parse import urlsplit

if TYPE_CHECKING:
    from sqlalchemy import TextClause

# A single job names only the columns that it sets. Parsing and planning the arrays below costs more than the INSERT.
_INSERT_ONE: LiteralString = "INSERT INTO outbox.job ({names}) VALUES ({values}) RETURNING id"
# Each field is passed as one array parameter, so the SQL text is the same for any number of jobs or timers.
_INSERT: LiteralString = """
INSERT INTO outbox.job (topic, payload, entity_key, destination, body, content_type, headers, idempotency_key,
                        run_at, priority, max_attempts, traceparent, tracestate, expires_at, tenant)
SELECT j.topic, j.payload::json, j.entity_key, j.destination, j.body, j.content_type, j.headers::jsonb,
       j.idempotency_key, j.run_at, j.priority, j.max_attempts, j.traceparent, j.tracestate, j.expires_at, j.tenant
  FROM unnest({values})
  WITH ORDINALITY AS j ({names}, place)
 ORDER BY j.place
RETURNING id"""
_SCHEDULE: LiteralString = """
SELECT outbox.schedule(
           topic => t.topic, name => t.name, run_at => t.run_at, keep_time => t.keep_time, payload => t.payload::json,
           entity_key => t.entity_key, destination => t.destination, body => t.body, content_type => t.content_type,
           headers => t.headers::jsonb, idempotency_key => t.idempotency_key, priority => t.priority,
           max_attempts => t.max_attempts, traceparent => t.traceparent, tracestate => t.tracestate,
           expires_at => t.expires_at, tenant => t.tenant)
  FROM unnest({values})
  WITH ORDINALITY AS t ({names}, place)
 ORDER BY t.place"""
_UNSCHEDULE: LiteralString = """
SELECT outbox.unschedule(topic => t.topic, name => t.name, tenant => t.tenant)
  FROM unnest({values})
  WITH ORDINALITY AS t ({names}, place)
 ORDER BY t.place"""

_TYPES: dict[LiteralString, LiteralString] = {
    "topic": "text",
    "payload": "text",
    "entity_key": "text",
    "destination": "text",
    "body": "bytea",
    "content_type": "text",
    "headers": "text",
    "idempotency_key": "text",
    "run_at": "timestamptz",
    "priority": "smallint",
    "max_attempts": "integer",
    "traceparent": "text",
    "tracestate": "text",
    "expires_at": "timestamptz",
    "tenant": "text",
    "name": "text",
    "keep_time": "boolean",
}
# JSON is passed as text, so that no driver encodes it again.
_JSON_CASTS: dict[str, LiteralString] = {"payload": "::json", "headers": "::jsonb"}
# Placeholder numbers are spelled out because psycopg's type hints require a LiteralString, and str(n) is not one.
_PLACEHOLDER_NUMBERS: list[LiteralString] = "1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17".split()  # noqa: SIM905

_Columns = dict[str, list[object]]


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
        """Rejects values that a database driver would misinterpret, or would reject with a less helpful error."""
        if self.payload is not None and not isinstance(self.payload, str):
            raise TypeError(
                f"payload of {self.topic!r} must be JSON text, not {type(self.payload).__name__}; pass json.dumps(…)"
            )
        _require_text(self.topic, tenant=self.tenant)
        if self.payload is None and self.body is None:
            raise ValueError(f"{self.topic!r} has neither payload nor body; pass one")
        if self.payload is not None and self.body is not None:
            raise ValueError(f"{self.topic!r} has both payload and body; pass one")
        for name, timestamp in (("run_at", self.run_at), ("expires_at", self.expires_at)):
            if timestamp is not None and timestamp.utcoffset() is None:
                raise ValueError(f"{name} of {self.topic!r} has no time zone: {timestamp}; pass datetime(…, tzinfo=…)")


@dataclass(frozen=True, slots=True)
class Schedule:
    """Sets a timer that inserts `job` at `job.run_at`.

    It replaces any pending timer with the same topic, tenant and name. If `keep_time` is true, the existing timer's
    time is kept.
    """

    name: str
    job: Job
    keep_time: bool = field(default=False, kw_only=True)

    def __post_init__(self) -> None:
        """Raises TypeError or ValueError if a field is invalid."""
        if not isinstance(self.job, Job):
            raise TypeError(f"job must be a Job, not {type(self.job).__name__}; pass Schedule(name, Job(…))")
        _require_text(self.job.topic, name=self.name)
        if self.job.run_at is None:
            raise ValueError(f"the timer for {self.job.topic!r} has no run_at; pass Job(…, run_at=…)")


@dataclass(frozen=True, slots=True)
class Unschedule:
    """Cancels the timer with this topic, name and tenant."""

    topic: str
    name: str
    tenant: str | None = field(default=None, kw_only=True)

    def __post_init__(self) -> None:
        """Raises TypeError if `name` or `tenant` is not a string."""
        _require_text(self.topic, name=self.name, tenant=self.tenant)


def _require_text(topic: str, **values: object) -> None:
    for name, value in values.items():
        if value is not None and not isinstance(value, str):
            raise TypeError(f"{name} of {topic!r} must be text, not {type(value).__name__}; pass str(…)")


def psycopg(*jobs: Job | Schedule | Unschedule) -> tuple[LiteralString, list[object]]:
    """Returns the arguments for `execute` of a sync or async psycopg connection or cursor.

    The statement returns one row per argument, in order. A job is stored as one `outbox.job` row per subscribed
    destination, and the result is the id of the first of those rows. For a timer, the result is the return value of
    `outbox.schedule` or `outbox.unschedule`. Raises TypeError unless all arguments are of the same class.
    """
    statement, parameters = _build_statement(jobs, "%s::{kind}")
    return statement, list(parameters.values())


def asyncpg(*jobs: Job | Schedule | Unschedule) -> tuple[object, ...]:
    """Returns the arguments for asyncpg's `fetch`. See `psycopg` for the rows that the statement returns."""
    statement, parameters = _build_statement(jobs, "${number}::{kind}")
    return statement, *parameters.values()


# The return type is quoted, because `inspect.signature` would otherwise evaluate it and fail.
def sqlalchemy(*jobs: Job | Schedule | Unschedule) -> "tuple[TextClause, dict[str, object]]":  # noqa: UP037
    """Returns the arguments for SQLAlchemy's sync or async `execute`. See `psycopg` for the rows that it returns."""
    from sqlalchemy import text  # noqa: PLC0415 - only needed by callers of this function

    statement, parameters = _build_statement(jobs, "CAST(:{name} AS {kind})")
    return text(statement), parameters


def _build_statement(
    items: Sequence[Job | Schedule | Unschedule], placeholder: LiteralString
) -> tuple[LiteralString, dict[str, object]]:
    """Returns the SQL and its parameters, in order. `placeholder` is the driver's format for a typed parameter."""
    template, columns = _select_template(items)
    is_single = template is _INSERT_ONE
    parameters: dict[str, object] = (
        {name: value for name, [value] in columns.items() if value is not None} if is_single else dict(columns)
    )
    names: list[LiteralString] = [name for name in _TYPES if name in parameters]
    values: list[LiteralString] = [
        placeholder.format(number=number, name=name, kind=_TYPES[name]) + _JSON_CASTS.get(name, "")
        if is_single
        else placeholder.format(number=number, name=name, kind=_TYPES[name] + "[]")
        for number, name in zip(_PLACEHOLDER_NUMBERS, names, strict=False)
    ]
    statement = template.format(values=", ".join(values), names=", ".join(names))
    return statement, {name: parameters[name] for name in names}


def _select_template(items: Sequence[Job | Schedule | Unschedule]) -> tuple[LiteralString, _Columns]:
    if not items:
        raise ValueError("no job to insert: pass at least one")
    if len(jobs := [item for item in items if isinstance(item, Job)]) == len(items):
        return _INSERT_ONE if len(jobs) == 1 else _INSERT, _job_columns(jobs)
    if len(timers := [item for item in items if isinstance(item, Schedule)]) == len(items):
        return _SCHEDULE, _job_columns([item.job for item in timers]) | _columns(timers, ("name", "keep_time"))
    if all(isinstance(item, Unschedule) for item in items):
        return _UNSCHEDULE, _columns(items, Unschedule.__slots__)
    kinds = " and ".join(sorted({type(item).__name__ for item in items}))
    raise TypeError(
        f"cannot mix item types in one statement (got {kinds}); make separate calls for Job, Schedule and Unschedule"
    )


def _job_columns(jobs: Sequence[Job]) -> _Columns:
    columns = _columns(_with_trace_context(jobs), Job.__slots__)
    columns["headers"] = [None if job.headers is None else json.dumps(dict(job.headers)) for job in jobs]
    return columns


def _columns(items: Sequence[object], names: Sequence[str]) -> _Columns:
    return {name: [getattr(item, name) for item in items] for name in names}


def _with_trace_context(jobs: Sequence[Job]) -> list[Job]:
    # Avoid importing OpenTelemetry: if the application has not imported it, there is no current span.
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


# The pause between batches of wake requests. Calls during the pause are coalesced, so that a busy process does not send
# one request per commit.
_PAUSE_S = 0.05
_WARN_EVERY_S = 60.0
_DATABASE_NAME = re.compile(r"[a-z0-9][a-z0-9_-]{0,62}")
_REMEDIES = {
    401: "the token must be the relay's web.wake_token",
    404: "check the URL and the database name, and that web.wake_token is set on the relay",
}


@dataclass(slots=True)
class _WakeQueue:
    """The pending wake requests of one process. `names` contains the databases to wake."""

    pid: int = field(default_factory=os.getpid)
    changed: threading.Condition = field(default_factory=threading.Condition)
    names: set[str] = field(default_factory=set)
    thread: threading.Thread | None = None
    is_sending: bool = False


class Waker:
    """Asks the relay to check a sleeping database for jobs now, instead of at its next periodic check. Thread-safe.

    `url` is the address of the relay's `web.port`, such as `http://relay:8080`, and `token` is the relay's
    `web.wake_token`. `timeout_s` applies to connecting and to each read. Raises ValueError if an argument is invalid.

    Failed requests are not retried, because the relay's next periodic check finds the job anyway. Failures are logged
    as warnings to the `outbox_producer` logger, at most once per minute.
    """

    def __init__(self, url: str, token: str, *, timeout_s: float = 2.0) -> None:
        self._is_https, self._host, self._port, self._path = _parse_wake_url(url)
        if not isinstance(token, str) or not re.fullmatch(r"[ -~]+", token.strip()):
            raise ValueError("token must be one line of ASCII text; pass the value of the relay's web.wake_token")
        if not 0 < timeout_s < math.inf:
            raise ValueError(f"timeout_s is {timeout_s}; pass a positive number of seconds")
        self._headers = {"Authorization": f"Bearer {token.strip()}", "Accept": "*/*", "Connection": "close"}
        self._timeout_s = timeout_s
        self._queue = _WakeQueue()
        self._warned_s = -math.inf

    def wake(self, database: str = "") -> None:
        """Queues a wake request for a background thread. Call it after the commit.

        It never blocks or raises, so it is also safe in async code. If the relay serves several databases, `database`
        is the name configured in the relay. Repeated calls for a database are coalesced until its request is sent.
        """
        queue = self._process_queue()
        with queue.changed:
            queue.names.add(str(database or ""))
            if queue.thread is None or not queue.thread.is_alive():
                queue.thread = threading.Thread(target=self._send_all, args=(queue,), name="outbox-waker", daemon=True)
                try:
                    queue.thread.start()
                except RuntimeError as error:  # the process has too many threads, or is exiting
                    self._warn(database, str(error))

    def after_commit(self, session: Any, database: str = "") -> None:
        """Calls `wake` after the SQLAlchemy session's current transaction commits, but not if it rolls back.

        Raises TypeError unless `session` is a `Session` or an `AsyncSession`, which may be scoped.
        """
        from sqlalchemy import event  # noqa: PLC0415 - only needed by callers of this method
        from sqlalchemy.orm import Session  # noqa: PLC0415

        sync_session = session.registry() if hasattr(session, "registry") else session
        sync_session = getattr(sync_session, "sync_session", sync_session)
        if not isinstance(sync_session, Session):
            # A Connection is not supported: its `commit` event fires before the COMMIT, when the job is not visible
            # yet.
            raise TypeError(f"{type(session).__name__} is not a session; call wake() after its commit instead")
        if __name__ not in sync_session.info:
            event.listen(sync_session, "after_commit", _wake_committed)
            event.listen(sync_session, "after_transaction_end", _clear_pending_wakes)
        sync_session.info.setdefault(__name__, set()).add((self, database))

    def flush(self, timeout_s: float = 2.0) -> bool:
        """Waits until all pending requests have completed or failed. Returns False if `timeout_s` elapses first.

        Requests are sent by a daemon thread, so call this before a script exits or a serverless function returns.
        """
        queue = self._process_queue()
        with queue.changed:
            return queue.changed.wait_for(lambda: not queue.names and not queue.is_sending, timeout_s)

    def _process_queue(self) -> _WakeQueue:
        # Start with a new queue after a fork: the child does not inherit the thread, and may inherit a held lock.
        if self._queue.pid != os.getpid():
            self._queue = _WakeQueue()
        return self._queue

    def _send_all(self, queue: _WakeQueue) -> None:
        while True:
            with queue.changed:
                # Clear the set before sending, so that a commit during a request triggers a new request. The relay may
                # have handled the first request before that commit.
                names, queue.names = queue.names, set()
                queue.is_sending = bool(names)
                if not names:
                    queue.thread = None
                    return
            for name in names:
                if problem := self._send(name):
                    self._warn(name, problem)
            with queue.changed:
                queue.is_sending = False
                queue.changed.notify_all()
            time.sleep(_PAUSE_S)

    def _send(self, name: str) -> str | None:
        """Sends one wake request, and returns an error message or None. Redirects and proxies are not supported."""
        if name and not _DATABASE_NAME.fullmatch(name):
            return (
                "a database name must be 1 to 63 characters from a-z 0-9 _ -; pass the name that is configured in "
                "the relay"
            )
        try:
            with contextlib.closing(self._connection()) as connection:
                connection.request("POST", f"{self._path}/{name}" if name else self._path, headers=self._headers)
                with connection.getresponse() as response:
                    status = response.status
        except Exception as error:  # noqa: BLE001 - no error may stop the sender thread
            # Report only the type of errors other than OSError. Their message may quote a response that echoes the
            # token.
            reason = error if isinstance(error, OSError) else type(error).__name__
            return f"{reason}; check that the relay listens on {self._host}:{self._port}"
        if status == http.client.ACCEPTED:
            return None
        return f"status {status}; {_REMEDIES.get(status, 'check that the URL points to web.port without a redirect')}"

    def _connection(self) -> http.client.HTTPConnection:
        if self._is_https:
            return http.client.HTTPSConnection(self._host, self._port, timeout=self._timeout_s, context=self._tls)
        return http.client.HTTPConnection(self._host, self._port, timeout=self._timeout_s)

    @cached_property
    def _tls(self) -> ssl.SSLContext:
        context = ssl.create_default_context()
        # The default flags reject a CA certificate without keyUsage, such as `openssl req -x509` creates.
        context.verify_flags = ssl.VERIFY_X509_TRUSTED_FIRST | ssl.VERIFY_X509_PARTIAL_CHAIN
        return context

    def _warn(self, name: str, problem: str) -> None:
        if time.monotonic() - self._warned_s >= _WARN_EVERY_S:
            self._warned_s = time.monotonic()
            target = f"database {name!r}" if name else "the database"
            logging.getLogger("outbox_producer").warning(
                "could not wake %s, so its jobs may be delayed until the next visit: %s", target, problem
            )


def _parse_wake_url(url: str) -> tuple[bool, str, int, str]:
    """Parses the relay's URL into (is_https, host, port, wake path). The path does not include a database name."""
    # Neither this error nor its cause shows the URL, which might be the token or contain a password.
    invalid_url = ValueError(
        "url must look like http://relay:8080, without a username or query string; pass the address of web.port"
    )
    if not isinstance(url, str) or not re.fullmatch(r"(?i:https?)://[!-~]+", url) or re.search(r"[@?#]", url):
        raise invalid_url
    try:
        parts = urlsplit(url)
        port = parts.port
    except ValueError:
        raise invalid_url from None
    if not parts.hostname or port == 0:
        raise invalid_url
    is_https = parts.scheme == "https"
    return is_https, parts.hostname, port or (443 if is_https else 80), f"{parts.path.rstrip('/')}/wake"


def _wake_committed(session: Any) -> None:
    # SQLAlchemy also fires `after_commit` when a savepoint is released.
    if not session.in_nested_transaction():
        for waker, database in session.info.get(__name__, ()):
            waker.wake(database)


def _clear_pending_wakes(session: Any, transaction: Any) -> None:
    if transaction.parent is None:
        session.info[__name__] = set()
