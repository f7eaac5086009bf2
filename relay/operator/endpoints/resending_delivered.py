"""Resends the jobs that were delivered to an endpoint in a time range, and previews such a resend.

endpoint_delivered_scan.sql defines which jobs a range selects. Each batch scans them by position, and requeues whole
entities through `relay.engine.resend`. The cursor is therefore the only state, and a resend can end after any batch.
"""

import itertools
from bisect import bisect_left
from collections.abc import Mapping, Sequence
from dataclasses import astuple, dataclass, replace
from datetime import UTC, datetime, timedelta

from relay.database.connection.pool import Transaction
from relay.database.row import Row
from relay.database.wake import notify_replicas
from relay.endpoints.scope import TenantScope, is_endpoint_name, no_such_endpoint, parse_id_cursor
from relay.engine.resend import choice
from relay.engine.resend import store as resends
from relay.engine.resend.store import EntityPlan
from relay.engine.resend.totals import EntityTotals
from relay.errors import InvalidFieldError
from relay.model.delivery import MAX_ID
from relay.operator.endpoints import quota, resending
from relay.operator.endpoints.resend_choice import LaterJobsError
from relay.operator.endpoints.resend_warnings import RangeSummary
from relay.rules.matching.topics import matching_patterns
from relay.text.times import LATEST

#: One batch scans about this number of the tenant's jobs.
SCAN_SIZE = 5_000
#: The maximum number of batches for a preview, and for one resend in the portal.
MAX_BATCHES = 60
#: The page size and the maximum number of pages of each search for late jobs; see `_find_late`.
LATE_CAP = 200_000
MAX_LATE_PAGES = 5
# The number of finished jobs that are examined to find the start of a scan.
_BOUNDS_SIZE = 50
_TRIAL_SIZES = (8, 64)
_TOO_LARGE_MESSAGE = (
    "the range is too large to check for later jobs of the same entities; pass --with-later to resend those too, or "
    "--force to send only the selected jobs"
)
_DIGITS = len(str(MAX_ID))
_EPOCH, _MICROSECOND = datetime(1970, 1, 1, tzinfo=UTC), timedelta(microseconds=1)


@dataclass(frozen=True, slots=True)
class DeliveredRange:
    """Selects delivered jobs by time, including both ends. A timedelta is an age. `topic` may be a pattern.

    `with_later` accepts later jobs outside `until` and `topic`. `force` resends exactly the selected jobs.
    """

    since: datetime | timedelta
    until: datetime | timedelta | None = None
    topic: str | None = None
    with_later: bool = False
    force: bool = False

    @property
    def is_undecided(self) -> bool:
        """Whether later jobs can fall outside the selection, and the user has not chosen whether to resend them."""
        return (self.until, self.topic) != (None, None) and not (self.with_later or self.force)


@dataclass(frozen=True, slots=True)
class Preview:
    """What a resend would do. If `is_complete` is false, the scan hit its limit, and the counts are lower bounds.

    `jobs` would be resent: the `selected` jobs without the `skipped` jobs, and their entities' later jobs.
    `needs_choice` is true if the resend will not start without `with_later` or `force`.
    """

    found: RangeSummary
    selected: int
    jobs: int
    skipped: int
    needs_choice: bool
    is_complete: bool

    @property
    def later_jobs(self) -> int:
        """The number of `jobs` that the range does not select."""
        return self.jobs - self.selected + self.skipped

    def as_result(self) -> resending.Resent:
        """Returns the result of a dry run."""
        result = resending.Resent(self.jobs, None, self.found.warnings, self.found.history_start, skipped=self.skipped)
        return replace(result, later_jobs=self.later_jobs, needs_choice=self.needs_choice, more=not self.is_complete)


@dataclass(frozen=True, slots=True)
class _Cursor:
    """A resend continues after the job position `after`. The first call fixes `last_position` and `started_us`.

    `last_position` excludes later jobs, so that the resend ends. Ages count back from `started_us`, a Unix time in
    microseconds, so that the range does not move while the caller waits for the next hour's quota.
    """

    after: int
    last_position: int
    started_us: int

    @property
    def started_at(self) -> datetime:
        return _EPOCH + self.started_us * _MICROSECOND

    def __str__(self) -> str:
        # Cursors in the tenant API contain only digits.
        return "".join(f"{number:0{_DIGITS}}" for number in astuple(self))


@dataclass(frozen=True, slots=True)
class _Scan:
    """A validated resend, with the `parameters` of its next scan."""

    cursor: _Cursor
    parameters: Mapping[str, object]
    since: datetime
    until: datetime
    topics: list[str]
    pruned_at: datetime | None

    def summarize(self, batches: Sequence[Row]) -> RangeSummary:
        return RangeSummary(
            self.since,
            self.pruned_at,
            earliest=min(filter(None, (batch.earliest for batch in batches)), default=None),
            skips_unsubscribed=any(batch.skips_unsubscribed for batch in batches),
            redelivered_since=min(filter(None, (batch.redelivered_since for batch in batches)), default=None),
            failed=sum(batch.failed for batch in batches),
        )

    def is_exceeded_by(self, totals: EntityTotals) -> bool:
        return totals.last_created_at > self.until or not totals.topics <= set(self.topics)


async def resend_delivered(
    scope: TenantScope, name: str, selection: DeliveredRange, cursor: str | None = None
) -> resending.Resent:
    """Requeues the next batch of entities, which ends with the entity that reaches `resending.MAX_JOBS` or the quota.

    Raises NotFoundError, InvalidFieldError, LaterJobsError or QuotaExceededError. After an error, the same cursor is
    still valid.
    """
    if cursor is None and selection.is_undecided and (found := await preview(scope, name, selection)).needs_choice:
        raise LaterJobsError(choice.choice_message(found.later_jobs) if found.is_complete else _TOO_LARGE_MESSAGE)
    scan = await _prepare(scope, name, selection, cursor)
    async with scope.transaction() as transaction:
        await scope.lock_endpoint(transaction, name)
        [batch] = await transaction.fetch("endpoint_delivered_scan", scan.parameters)
        plans, left_position = await _plan_batch(scope, transaction, batch, exact=selection.force)
        await resends.start(transaction, plans, exact=selection.force, actor=scope.actor, why=scope.why)
    if resent := sum(plan.jobs for plan in plans):
        await notify_replicas(scope.database, [name])
    after = batch.last_scanned if left_position is None else left_position - 1
    next_cursor = None if after is None else str(replace(scan.cursor, after=after))
    summary, skipped = scan.summarize([batch]), sum(plan.skipped for plan in plans)
    return resending.Resent(resent, next_cursor, summary.warnings, summary.history_start, skipped=skipped)


async def _plan_batch(
    scope: TenantScope, transaction: Transaction, batch: Row, *, exact: bool
) -> tuple[list[EntityPlan], int | None]:
    """Plans a prefix of a scanned batch and consumes its quota. Also returns the first position that is left."""
    ids, positions = batch.ids, batch.positions
    # Planning reads all later jobs of an entity, so start with few ids, in case their entities already fill the batch.
    for size in (*_TRIAL_SIZES, resending.MAX_JOBS):
        plans = await resends.plan(transaction, ids[:size], exact=exact)
        if size >= len(ids) or sum(plan.jobs for plan in plans) >= resending.MAX_JOBS:
            break
    taken = _take(plans, resending.MAX_JOBS)
    if wanted := sum(plan.jobs for plan in taken):
        granted = await quota.consume(scope, transaction, "resend", wanted)
        taken = _take(taken, granted) if granted < wanted else taken
    left_position = min([plan.first_position for plan in plans[len(taken) :]] + positions[size:], default=None)
    if left_position is not None and any(plan.skipped for plan in taken):
        # The next batch finds and counts the skipped jobs that follow its cursor.
        taken = await resends.plan(transaction, ids[: bisect_left(positions, left_position)], exact=exact)
    return taken, left_position


def _take(plans: Sequence[EntityPlan], limit: int) -> list[EntityPlan]:
    """Returns the plans that begin within the first `limit` jobs. An entity is never split."""
    starts = itertools.accumulate((plan.jobs for plan in plans), initial=0)
    return [plan for plan, start in zip(plans, starts, strict=False) if start < limit]


async def preview(scope: TenantScope, name: str, selection: DeliveredRange, cursor: str | None = None) -> Preview:
    """Counts the jobs that `resend_delivered` would requeue from `cursor` onward.

    Raises NotFoundError or InvalidFieldError.
    """
    scan = await _prepare(scope, name, selection, cursor)
    parameters, batches, totals = dict(scan.parameters), list[Row](), EntityTotals(scope.database, name)
    independent = 0
    for _ in range(MAX_BATCHES):
        [batch] = await scope.database.fetch("endpoint_delivered_scan", parameters)
        batches.append(batch)
        found = zip(batch.entity_keys, batch.ids, batch.positions, strict=True)
        ordered = [] if selection.force else [job for job in found if job[0] is not None]
        independent += len(batch.ids) - len(ordered)
        await totals.add(ordered)
        if batch.last_scanned is None:
            break
        parameters |= {"after": batch.last_scanned, "late_ids": []}
    selected, is_complete = sum(len(batch.ids) for batch in batches), batches[-1].last_scanned is None
    needs_choice = cursor is None and selection.is_undecided and (scan.is_exceeded_by(totals) or not is_complete)
    jobs = independent + totals.jobs
    return Preview(scan.summarize(batches), selected, jobs, totals.skipped, needs_choice, is_complete)


async def load_state(scope: TenantScope, name: str) -> Row:
    """Returns the row of endpoint_resend_state.sql. Raises NotFoundError unless the tenant owns the endpoint."""
    parameters = {"tenant": scope.tenant, "name": name}
    if not (is_endpoint_name(name) and (rows := await scope.database.fetch("endpoint_resend_state", parameters))):
        raise no_such_endpoint()
    return rows[0]


async def _prepare(scope: TenantScope, name: str, selection: DeliveredRange, cursor: str | None) -> _Scan:
    choice.reject_both(with_later=selection.with_later, force=selection.force)
    parsed = None if cursor is None else _parse_cursor(cursor)
    endpoint, state = {"tenant": scope.tenant, "name": name}, await load_state(scope, name)
    started_at = state.now if parsed is None else parsed.started_at
    since = started_at - selection.since if isinstance(selection.since, timedelta) else selection.since
    until = started_at - selection.until if isinstance(selection.until, timedelta) else selection.until
    if until is not None and until < since:
        raise InvalidFieldError("until", "the range ends before it begins; choose a later end or an earlier start")
    # Every topic matches the pattern `*`.
    pattern = "*" if selection.topic is None else selection.topic
    if selection.topic is not None and not any(pattern in matching_patterns(topic) for topic in state.catalog):
        raise InvalidFieldError("topic", "matches no topic in the catalog; check its spelling, or omit it")
    late_ids = list[int]()
    if parsed is None:
        after, last_position, late_ids = await _find_start(scope, {**endpoint, "since": since})
        parsed = _Cursor(after, last_position, (started_at - _EPOCH) // _MICROSECOND)
    topics = [topic for topic in state.subscribed if pattern in matching_patterns(topic)]
    parameters = {
        **endpoint,
        "since": since,
        "until": until or LATEST,
        "started_at": started_at,
        "subscribed": state.subscribed,
        "topics": topics,
        "after": parsed.after,
        "last_position": parsed.last_position,
        "late_ids": late_ids,
        "batch_size": SCAN_SIZE,
    }
    return _Scan(parsed, parameters, since, until or LATEST, topics, state.pruned_at)


async def _find_start(scope: TenantScope, parameters: Mapping[str, object]) -> tuple[int, int, list[int]]:
    """Returns the positions after which the scan starts and at which it ends, and the lower ids to examine too."""
    limits = {"batch_size": _BOUNDS_SIZE, "cap": SCAN_SIZE}
    [bounds] = await scope.database.fetch("endpoint_delivered_bounds", {**parameters, **limits})
    # One more batch of the tenant's jobs is cheaper than a search that reads the recent jobs of all tenants.
    if bounds.older < SCAN_SIZE:
        return 0, bounds.last_position, []
    pages, searched = await _find_late(scope, parameters, bounds.after)
    ids = sorted({job_id for page in pages for job_id in page.ids})
    # Late jobs beyond one batch are left to the scan too.
    first_id = min([searched + 1, *ids[SCAN_SIZE:]])
    return first_id - 1, bounds.last_position, [job_id for job_id in ids if job_id < first_id]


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
