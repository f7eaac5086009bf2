"""Resends the jobs that were delivered to an endpoint in a time range, and previews such a resend.

Jobs are requeued in id order, one batch per transaction. An entity's lowest unfinished id is always sent first, so the
original ordering holds across batches.
"""

from collections.abc import AsyncIterator
from dataclasses import astuple, dataclass, replace
from datetime import UTC, datetime, timedelta

from relay.database.row import Row
from relay.database.wake import notify_replicas
from relay.endpoints.scope import TenantScope, parse_id_cursor
from relay.errors import InvalidFieldError
from relay.model.delivery import MAX_ID
from relay.operator.endpoints import catalog, quota, resending
from relay.rules.matching.topics import matching_patterns
from relay.text.times import EARLIEST, LATEST

#: One batch scans at most this number of the tenant's jobs.
SCAN_SIZE = 5_000
#: The maximum number of batches for each scan of a preview, and for one resend in the portal.
MAX_BATCHES = 20
# The number of finished jobs that are examined to find the start of a scan.
_BOUNDS_SIZE = 50
_DIGITS = len(str(MAX_ID))
_EPOCH, _MICROSECOND = datetime(1970, 1, 1, tzinfo=UTC), timedelta(microseconds=1)


@dataclass(frozen=True, slots=True)
class DeliveredRange:
    """Selects delivered jobs by creation time, including both ends. A timedelta is an age. `topic` may be a pattern."""

    since: datetime | timedelta
    until: datetime | timedelta | None = None
    topic: str | None = None


@dataclass(frozen=True, slots=True)
class Preview:
    """What a resend would do. If `is_complete` is false, the scan hit its limit, and more jobs may be selected.

    `earliest` is the creation time of the oldest selected job. `omits_newer` is true if a delivered job that is not
    selected is newer than a selected job.
    """

    jobs: int
    is_complete: bool
    earliest: datetime | None
    omits_newer: bool


@dataclass(frozen=True, slots=True)
class _Cursor:
    """The position of a resend. The first call fixes `last_id` and `started_us`.

    `last_id` excludes later jobs, so that the resend ends. Ages count back from `started_us`, a Unix time in
    microseconds, so that the range does not move while the caller waits for the next hour's quota.
    """

    after: int
    last_id: int
    started_us: int

    def __str__(self) -> str:
        # Cursors in the tenant API contain only digits.
        return "".join(f"{number:0{_DIGITS}}" for number in astuple(self))


async def resend_delivered(
    scope: TenantScope, name: str, selection: DeliveredRange, cursor: str | None = None
) -> resending.Resent:
    """Requeues the next batch of at most `resending.MAX_JOBS` selected jobs.

    Raises NotFoundError, InvalidFieldError or QuotaExceededError. After an error, the same cursor is still valid.
    """
    position, parameters = await _prepare(scope, name, selection, cursor)
    async with scope.transaction() as transaction:
        await scope.lock_endpoint(transaction, name)
        [batch] = await transaction.fetch("endpoint_delivered_scan", {**parameters, "limit": resending.MAX_JOBS})
        granted = await quota.consume(scope, transaction, "resend", len(batch.ids)) if batch.ids else 0
        resent = await resending.redrive(scope, transaction, batch.ids[:granted], delivered=True) if granted else 0
    if resent:
        await notify_replicas(scope.database, [name])
    after = batch.ids[granted - 1] if granted < batch.selected else batch.last_scanned
    return resending.Resent(resent, after and str(replace(position, after=after)))


async def preview(scope: TenantScope, name: str, selection: DeliveredRange, cursor: str | None = None) -> Preview:
    """Counts the jobs that `resend_delivered` would requeue from `cursor` onward. Raises InvalidFieldError."""
    _, parameters = await _prepare(scope, name, selection, cursor)
    batches = [batch async for batch in _scan(scope, parameters)]
    with_jobs = [batch for batch in batches if batch.selected]
    return Preview(
        jobs=sum(batch.selected for batch in with_jobs),
        is_complete=batches[-1].last_scanned is None,
        earliest=min((batch.earliest for batch in with_jobs), default=None),
        omits_newer=bool(with_jobs) and max(batch.last_omitted for batch in batches) > with_jobs[0].ids[0],
    )


async def history_start(scope: TenantScope, name: str) -> datetime | None:
    """Returns the creation time of the oldest job that can be resent, or None if MAX_BATCHES batches contain none."""
    _, parameters = await _prepare(scope, name, DeliveredRange(EARLIEST), None)
    earliest: datetime | None = None
    async for batch in _scan(scope, parameters):
        if earliest := batch.earliest:
            break
    return earliest


async def _scan(scope: TenantScope, parameters: dict[str, object]) -> AsyncIterator[Row]:
    after = parameters["after"]
    for _ in range(MAX_BATCHES):
        [batch] = await scope.database.fetch("endpoint_delivered_scan", {**parameters, "after": after, "limit": 1})
        yield batch
        if (after := batch.last_scanned) is None:
            return


async def _prepare(
    scope: TenantScope, name: str, selection: DeliveredRange, cursor: str | None
) -> tuple[_Cursor, dict[str, object]]:
    """Validates the input. Returns the position to scan from, and the parameters of endpoint_delivered_scan.sql."""
    position = None if cursor is None else _parse_cursor(cursor)
    if position is None:
        [(now,)] = await scope.database.fetch("now", {})
    else:
        now = _EPOCH + position.started_us * _MICROSECOND
    since = now - selection.since if isinstance(selection.since, timedelta) else selection.since
    until = now - selection.until if isinstance(selection.until, timedelta) else selection.until
    if until is not None and until < since:
        raise InvalidFieldError("until", "the range ends before it begins; choose a later end or an earlier start")
    # A job whose topic has left the catalog would be discarded as forbidden.
    topics = [topic.name for topic in await catalog.list_topics(scope.database)]
    if selection.topic is not None:
        topics = [topic for topic in topics if selection.topic in matching_patterns(topic)]
        if not topics:
            raise InvalidFieldError("topic", "matches no topic in the catalog; check its spelling, or omit it")
    parameters = {"tenant": scope.tenant, "name": name, "since": since, "until": until or LATEST, "topics": topics}
    if position is None:
        [bounds] = await scope.database.fetch("endpoint_delivered_bounds", {**parameters, "batch_size": _BOUNDS_SIZE})
        position = _Cursor(bounds.after, bounds.last_id, (now - _EPOCH) // _MICROSECOND)
    return position, {**parameters, "after": position.after, "last_id": position.last_id, "batch_size": SCAN_SIZE}


def _parse_cursor(text: str) -> _Cursor:
    if len(text) == 3 * _DIGITS:
        cursor = _Cursor(*(parse_id_cursor(text[at : at + _DIGITS], 0) for at in range(0, len(text), _DIGITS)))
        if cursor.started_us <= (LATEST - _EPOCH) // _MICROSECOND:
            return cursor
    raise InvalidFieldError("cursor", "expected the cursor of the previous response")
