"""Lets tests assert on enqueued jobs without committing or running the relay."""

import contextlib
import json
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from django.db import Error

from outbox_producer.django.database import outbox_connection, run, statement

__all__ = ["EnqueuedJob", "enqueued_jobs"]


@dataclass(frozen=True, slots=True, kw_only=True)
class EnqueuedJob:
    """A row of outbox.job. `payload` and `headers` are parsed."""

    id: int
    topic: str
    payload: Any
    entity_key: str | None
    tenant: str | None
    destination: str | None
    body: bytes | None
    content_type: str | None
    headers: dict[str, str] | None
    idempotency_key: str
    run_at: datetime
    expires_at: datetime | None
    priority: int
    max_attempts: int | None
    traceparent: str | None
    tracestate: str | None


@contextlib.contextmanager
def enqueued_jobs(*, using: str | None = None) -> Iterator[Sequence[EnqueuedJob]]:
    """Yields the jobs that the block inserts into the database `using` and does not roll back, in order."""
    jobs = _Jobs(outbox_connection(using))
    try:
        yield jobs
    except Exception:
        # The exception may have aborted the transaction, and a second error would hide it.
        with contextlib.suppress(Error):
            jobs.freeze()
        raise
    jobs.freeze()


class _Jobs(Sequence[EnqueuedJob]):  # noqa: PLW1641 - unhashable, like a list
    """A live view of the enqueued jobs: each access queries the database until `freeze` is called.

    A plain list that is filled when the `with` block ends would appear empty inside the block.
    """

    def __init__(self, connection: Any) -> None:
        self._connection = connection
        self._after = run(connection, statement("last_job"))[0].id
        self._frozen: list[EnqueuedJob] | None = None

    def freeze(self) -> None:
        self._frozen = self._read()

    def _read(self) -> list[EnqueuedJob]:
        if self._frozen is not None:
            return self._frozen
        rows = run(self._connection, statement("jobs_after"), {"after": self._after})
        for row in rows:
            row.payload, row.headers = json.loads(row.payload or "null"), json.loads(row.headers or "null")
            row.body = None if row.body is None else bytes(row.body)  # psycopg 2 returns a memoryview
        return [EnqueuedJob(**vars(row)) for row in rows]

    def __getitem__(self, index: int | slice) -> Any:
        return self._read()[index]

    def __iter__(self) -> Iterator[EnqueuedJob]:
        return iter(self._read())

    def __len__(self) -> int:
        return len(self._read())

    def __eq__(self, other: object) -> bool:
        return self._read() == other

    def __repr__(self) -> str:
        return repr(self._read())
