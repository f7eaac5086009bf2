"""Resends the jobs that were delivered to an endpoint in a time range, and previews such a resend.

endpoint_delivered_scan.sql defines which jobs a range selects. They are requeued in id order, one batch per
transaction. An entity's lowest unfinished id is always sent first, so the original ordering holds across batches.
"""

import itertools
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import astuple, dataclass, replace
from datetime import UTC, datetime, timedelta

from relay.database.row import Row
from relay.database.wake import notify_replicas
from relay.endpoints.scope import TenantScope, is_endpoint_name, no_such_endpoint, parse_id_cursor
from relay.errors import InvalidFieldError
from relay.model.delivery import MAX_ID
from relay.operator.endpoints import quota, resending
from relay.operator.endpoints.resend_warnings import (
    RangeSummary,
    ResendWarning,
    find_range_warnings,
    find_size_warnings,
)
from relay.rules.matching.topics import matching_patterns
from relay.text.times import LATEST

#: One batch scans at most this number of the tenant's jobs in id order.
SCAN_SIZE = 5_000
#: The maximum number of batches for a preview, and for one resend in the portal.
MAX_BATCHES = 60
#: The page size and the maximum number of pages of each search for late jobs; see `_find_late`.
LATE_CAP = 200_000
MAX_LATE_PAGES = 5
#: Each batch compares its entities with at most this number of the tenant's jobs that were inserted during the resend.
NEW_CAP = 20_000
#: How many of the endpoint's earlier audit log entries are searched for jobs that another resend still has queued.
AUDIT_CAP = 20_000
# The number of finished jobs that are examined to find the start of a scan.
_BOUNDS_SIZE = 50
# An endpoint has live traffic if it has received a new job with an entity key within this time.
_LIVE_PERIOD = timedelta(minutes=1)
_DIGITS = len(str(MAX_ID))
_EPOCH, _MICROSECOND = datetime(1970, 1, 1, tzinfo=UTC), timedelta(microseconds=1)


@dataclass(frozen=True, slots=True)
class DeliveredRange:
    """Selects delivered jobs by time, including both ends. A timedelta is an age. `topic` may be a pattern."""

    since: datetime | timedelta
    until: datetime | timedelta | None = None
    topic: str | None = None


@dataclass(frozen=True, slots=True)
class Preview:
    """What a resend would do. If `is_complete` is false, the scan hit its limit, and more jobs may be selected.

    `remaining` is the tenant's remaining quota, which resets in `resets_in_s`.
    """

    found: RangeSummary
    is_complete: bool
    remaining: int
    resets_in_s: float

    @property
    def warnings(self) -> list[ResendWarning]:
        """The warnings to show before the resend is confirmed."""
        size = find_size_warnings(self.found.jobs, self.remaining, is_complete=self.is_complete)
        return [*find_range_warnings(self.found), *size]

    def as_result(self) -> resending.Resent:
        """Returns the result of a dry run."""
        return resending.Resent(self.found.jobs, None, self.warnings, self.found.history_start)


@dataclass(frozen=True, slots=True)
class _Cursor:
    """The position of a resend. The first call fixes `last_id` and `started_us`.

    `last_id` excludes later jobs, so that the resend ends. Ages count back from `started_us`, a Unix time in
    microseconds, so that the range does not move while the caller waits for the next hour's quota.
    """

    after: int
    last_id: int
    started_us: int

    @property
    def started_at(self) -> datetime:
        return _EPOCH + self.started_us * _MICROSECOND

    def __str__(self) -> str:
        # Cursors in the tenant API contain only digits.
        return "".join(f"{number:0{_DIGITS}}" for number in astuple(self))


@dataclass(frozen=True, slots=True)
class _Scan:
    """A validated resend, with the `parameters` of its next scan and its `state` from endpoint_resend_state.sql."""

    position: _Cursor
    parameters: Mapping[str, object]
    since: datetime
    state: Row

    def summarize(self, batches: Sequence[Row]) -> RangeSummary:
        first_id = next((batch.ids[0] for batch in batches if batch.ids), MAX_ID)
        # A batch compares only its own jobs' entities, so assume the worst if an earlier batch has selected jobs.
        later = list(itertools.dropwhile(lambda batch: not batch.selected, batches))[1:]
        was_active = self.state.is_active or self.state.state_since > self.position.started_at
        return RangeSummary(
            self.since,
            self.state.pruned_at,
            jobs=sum(batch.selected for batch in batches),
            earliest=_earliest(batch.earliest for batch in batches),
            overtaken_since=_earliest(batch.overtaken_since for batch in batches),
            omits_newer=max(batch.last_omitted for batch in batches) > first_id
            or any(batch.has_omitted for batch in later),
            is_overtaken=any(batch.is_overtaken or (batch.has_unchecked_new and was_active) for batch in batches),
            skips_unsubscribed=any(batch.skips_unsubscribed for batch in batches),
            skips_withdrawn=any(batch.skips_withdrawn for batch in batches),
            redelivered_since=_earliest(batch.redelivered_since for batch in batches),
        )

    def has_live_traffic(self, batches: Sequence[Row]) -> bool:
        """Whether new jobs are likely to be delivered while the resend runs."""
        recent = self.state.now - _LIVE_PERIOD
        return self.state.is_active and any(each.latest_ordered and each.latest_ordered > recent for each in batches)


def _earliest(times: Iterable[datetime | None]) -> datetime | None:
    return min(filter(None, times), default=None)


async def resend_delivered(
    scope: TenantScope, name: str, selection: DeliveredRange, cursor: str | None = None
) -> resending.Resent:
    """Requeues the next batch of at most `resending.MAX_JOBS` selected jobs.

    Raises NotFoundError, InvalidFieldError or QuotaExceededError. After an error, the same cursor is still valid.
    """
    scan = await _prepare(scope, name, selection, cursor)
    async with scope.transaction() as transaction:
        await scope.lock_endpoint(transaction, name)
        [batch] = await transaction.fetch("endpoint_delivered_scan", {**scan.parameters, "limit": resending.MAX_JOBS})
        granted = await quota.consume(scope, transaction, "resend", len(batch.ids)) if batch.ids else 0
        resent = await resending.redrive(scope, transaction, batch.ids[:granted], delivered=True) if granted else 0
    if resent:
        await notify_replicas(scope.database, [name])
    after = batch.ids[granted - 1] if granted < batch.selected else batch.last_scanned
    found = scan.summarize([batch])
    next_cursor = after and str(replace(scan.position, after=after))
    return resending.Resent(resent, next_cursor, find_range_warnings(found), found.history_start)


async def preview(scope: TenantScope, name: str, selection: DeliveredRange, cursor: str | None = None) -> Preview:
    """Counts the jobs that `resend_delivered` would requeue from `cursor` onward.

    Raises NotFoundError or InvalidFieldError.
    """
    scan = await _prepare(scope, name, selection, cursor)
    parameters, batches, led_entities = {**scan.parameters, "limit": 1}, list[Row](), set[str]()
    for _ in range(MAX_BATCHES):
        [batch] = await scope.database.fetch("endpoint_delivered_scan", parameters)
        batches.append(batch)
        if batch.last_scanned is None:
            break
        led_entities.update(batch.led_entities)
        parameters |= {"after": batch.last_scanned, "late_ids": [], "led_entities": list(led_entities)}
    found = scan.summarize(batches)
    needs_batches = found.jobs > resending.MAX_JOBS or sum(batch.selected > 0 for batch in batches) > 1
    if needs_batches and scan.has_live_traffic(batches):
        found = replace(found, is_overtaken=True)
    return Preview(found, batches[-1].last_scanned is None, *await quota.remaining_resends(scope))


async def load_state(scope: TenantScope, name: str) -> Row:
    """Returns the row of endpoint_resend_state.sql. Raises NotFoundError unless the tenant owns the endpoint."""
    parameters = {"tenant": scope.tenant, "name": name}
    if not (is_endpoint_name(name) and (rows := await scope.database.fetch("endpoint_resend_state", parameters))):
        raise no_such_endpoint()
    return rows[0]


async def _prepare(scope: TenantScope, name: str, selection: DeliveredRange, cursor: str | None) -> _Scan:
    position = None if cursor is None else _parse_cursor(cursor)
    endpoint, state = {"tenant": scope.tenant, "name": name}, await load_state(scope, name)
    started_at = state.now if position is None else position.started_at
    since = started_at - selection.since if isinstance(selection.since, timedelta) else selection.since
    until = started_at - selection.until if isinstance(selection.until, timedelta) else selection.until
    if until is not None and until < since:
        raise InvalidFieldError("until", "the range ends before it begins; choose a later end or an earlier start")
    # Every topic matches the pattern `*`.
    pattern = "*" if selection.topic is None else selection.topic
    if selection.topic is not None and not any(pattern in matching_patterns(topic) for topic in state.catalog):
        raise InvalidFieldError("topic", "matches no topic in the catalog; check its spelling, or omit it")
    late_ids = list[int]()
    if position is None:
        after, last_id, late_ids = await _find_start(scope, {**endpoint, "since": since})
        position = _Cursor(after, last_id, (started_at - _EPOCH) // _MICROSECOND)
    parameters = {
        **endpoint,
        "since": since,
        "until": until or LATEST,
        "started_at": started_at,
        "subscribed": state.subscribed,
        "topics": [topic for topic in state.subscribed if pattern in matching_patterns(topic)],
        "after": position.after,
        "last_id": position.last_id,
        "late_ids": late_ids,
        "led_entities": [],
        "batch_size": SCAN_SIZE,
        "new_cap": NEW_CAP,
        "audit_cap": AUDIT_CAP,
    }
    return _Scan(position, parameters, since, state)


async def _find_start(scope: TenantScope, parameters: Mapping[str, object]) -> tuple[int, int, list[int]]:
    """Returns the id after which the scan starts, its last id, and the lower ids that it has to examine too."""
    limits = {"batch_size": _BOUNDS_SIZE, "cap": SCAN_SIZE}
    [bounds] = await scope.database.fetch("endpoint_delivered_bounds", {**parameters, **limits})
    # One more batch of the tenant's jobs is cheaper than a search that reads the recent jobs of all tenants.
    if bounds.older < SCAN_SIZE:
        return 0, bounds.last_id, []
    pages, searched = await _find_late(scope, parameters, bounds.after)
    ids = sorted({job_id for page in pages for job_id in page.ids})
    # Late jobs beyond one batch are left to the scan too.
    first_id = min([searched + 1, *filter(None, (page.first_overtaken for page in pages)), *ids[SCAN_SIZE:]])
    return first_id - 1, bounds.last_id, [job_id for job_id in ids if job_id < first_id]


async def _find_late(scope: TenantScope, parameters: Mapping[str, object], after: int) -> tuple[list[Row], int]:
    """Searches the ids up to `after` for late jobs. Returns the result pages, and the id up to which they are complete.

    No index contains only those jobs. They are among all tenants' recently finished jobs, and also among this tenant's
    older jobs. Either set can be huge, so the two searches alternate until one of them ends.
    """
    limits = {**parameters, "after": after, "cap": LATE_CAP, "limit": SCAN_SIZE + 1}
    recent, older, finished_from, searched = list[Row](), list[Row](), parameters["since"], 0
    for _ in range(MAX_LATE_PAGES):
        recent += await scope.database.fetch("endpoint_delivered_late", {**limits, "finished_from": finished_from})
        if recent[-1].is_complete:
            return recent, after
        older += await scope.database.fetch("endpoint_delivered_older", {**limits, "searched": searched})
        if older[-1].last_searched is None:
            return older, after
        finished_from, searched = recent[-1].last_finished_at or finished_from, older[-1].last_searched
    return older, searched


def _parse_cursor(text: str) -> _Cursor:
    if len(text) == 3 * _DIGITS:
        cursor = _Cursor(*(parse_id_cursor(text[at : at + _DIGITS], 0) for at in range(0, len(text), _DIGITS)))
        if cursor.started_us <= (LATEST - _EPOCH) // _MICROSECOND:
            return cursor
    raise InvalidFieldError("cursor", "expected the cursor of the previous response")
