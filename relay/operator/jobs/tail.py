"""Streams finished delivery attempts and rule-based discards by polling the database, like `tail -f`."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from datetime import datetime, timedelta

from relay.database.connection.pool import Database
from relay.database.row import Row
from relay.endpoints.labels import add_endpoint_labels
from relay.model.discard import DiscardReason
from relay.model.endpoints import EndpointLabel
from relay.rules.matching.discard import describe_discard

_POLL_S = 1.0
# Successive polls overlap by this much, because an attempt is timestamped when its transaction begins but becomes
# visible only when it commits.
_OVERLAP = timedelta(seconds=5)
# The maximum number of failed attempts, and separately of finished jobs, that one poll reads.
BATCH_SIZE = 1_000


@dataclass(frozen=True, slots=True)
class EndedAttempt:
    """A delivery attempt that finished at the time `at`. `error` is None if the job was delivered.

    If `discard_reason` is set, the entry is not an attempt. It records that a rule discarded the job, and `error`
    describes the discard.
    """

    at: datetime
    job_id: int
    claim: int
    destination: str
    topic: str
    entity_key: str | None
    attempt: int
    error: str | None
    discard_reason: DiscardReason | None
    superseded_by: int | None
    tenant: str | None = None
    endpoint: EndpointLabel | None = None

    @property
    def key(self) -> str:
        """A unique key for this entry. A discard shares the `claim` of the job's last attempt, so it gets a suffix."""
        return f"{self.job_id}-{self.claim}" + ("-discarded" if self.discard_reason else "")


async def recent_attempts(
    database: Database, *, destination: str | None, entity_key: str | None, limit: int
) -> list[EndedAttempt]:
    """Returns up to `limit` of the most recent attempts that match the filters, newest first."""
    filters = {"since": "-infinity", "destination": destination, "entity_key": entity_key, "batch_size": BATCH_SIZE}
    [rows] = await database.transact(("tail", filters))
    return await add_endpoint_labels(database, [_attempt_from_row(row) for row in reversed(rows[-limit:])])


async def tail(
    database: Database,
    stop: asyncio.Event,
    *,
    destination: str | None,
    entity_key: str | None,
    warn: Callable[[str], None],
) -> AsyncIterator[EndedAttempt]:
    """Yields matching attempts as they finish, until `stop` is set. Calls `warn` if a poll has to skip attempts."""
    [[(started_at,)]] = await database.transact(("now", {}))
    since, seen_keys = started_at, set[str]()
    polled_at, was_skipping = started_at, False
    while not stop.is_set():
        filters = {"since": since, "destination": destination, "entity_key": entity_key, "batch_size": BATCH_SIZE}
        [[(now,)], rows, [(is_skipping,)]] = await database.transact(
            ("now", {}), ("tail", filters), ("tail_overflow", {"since": polled_at, "batch_size": BATCH_SIZE})
        )
        if is_skipping and not was_skipping:
            warn(
                f"some attempts are not shown: more than {BATCH_SIZE:,} ended between two polls, across all "
                "destinations; use `relay job list` for a complete list"
            )
        polled_at, was_skipping = now, is_skipping
        ended = [_attempt_from_row(row) for row in rows]
        for attempt in await add_endpoint_labels(
            database, [attempt for attempt in ended if attempt.key not in seen_keys]
        ):
            yield attempt
        since, seen_keys = max(started_at, now - _OVERLAP), {attempt.key for attempt in ended}
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(stop.wait(), _POLL_S)


def _attempt_from_row(row: Row) -> EndedAttempt:
    if row.discard_reason is None:
        return row.into(EndedAttempt)
    return row.into(EndedAttempt, error=f"discarded as {describe_discard(row.discard_reason, row.superseded_by)}")
