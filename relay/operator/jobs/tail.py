"""Follows attempts as they end, and jobs as rules discard them."""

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
# Attempts are dated when their transaction begins, and seen after its commit.
_OVERLAP = timedelta(seconds=5)
# How many failed and how many delivered ones are read each time.
BATCH_SIZE = 1_000


@dataclass(frozen=True, slots=True)
class EndedAttempt:
    """An attempt that ended at this time. `error` is None if the job was delivered.

    With a `discard_reason` it is no attempt: that rule has discarded the job, and `error` says so.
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
    """Returns at most `most` of the last attempts that match, the newest first."""
    filters = {"since": "-infinity", "destination": destination, "entity_key": entity_key, "batch_size": BATCH_SIZE}
    [rows] = await database.transact(("tail", filters))
    return await add_endpoint_labels(database, [_ended(row) for row in reversed(rows[-limit:])])


async def tail(
    database: Database,
    stop: asyncio.Event,
    *,
    destination: str | None,
    entity_key: str | None,
    warn: Callable[[str], None],
) -> AsyncIterator[EndedAttempt]:
    """Yields the attempts that match and end from now on, until `stop` is set. Calls `warn` if it skips some."""
    [[(began,)]] = await database.transact(("now", {}))
    since, known = began, set[str]()
    polled_at, was_skipping = began, False
    while not stop.is_set():
        filters = {"since": since, "destination": destination, "entity_key": entity_key, "batch_size": BATCH_SIZE}
        [[(now,)], rows, [(is_skipping,)]] = await database.transact(
            ("now", {}), ("tail", filters), ("tail_overflow", {"since": polled_at, "batch_size": BATCH_SIZE})
        )
        if is_skipping and not was_skipping:
            warn(
                f"some attempts are not shown: more than {BATCH_SIZE:,} ended between two polls, across all destinations; "
                "use `relay job list` for a complete list"
            )
        polled_at, was_skipping = now, is_skipping
        ended = [_ended(row) for row in rows]
        for each in await add_endpoint_labels(database, [each for each in ended if each.key not in known]):
            yield each
        since, known = max(began, now - _OVERLAP), {each.key for each in ended}
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(stop.wait(), _POLL_S)


def _ended(row: Row) -> EndedAttempt:
    if row.discard_reason is None:
        return row.into(EndedAttempt)
    return row.into(EndedAttempt, error=f"discarded as {describe_discard(row.discard_reason, row.superseded_by)}")
