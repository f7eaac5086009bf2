"""Guards against a mistake in an endpoint's filter: checks a new filter, and resends the jobs that it discarded."""

from datetime import datetime, timedelta

from relay.database.row import Row
from relay.discards.filtering import read_payloads
from relay.endpoints.scope import TenantScope, check_text, parse_id_cursor
from relay.endpoints.validation import validate_filter
from relay.errors import InvalidFieldError, RelayError
from relay.model.filter import Filter
from relay.operator.endpoints import catalog, resending
from relay.operator.endpoints.changes import NO_FILTER
from relay.operator.endpoints.history import resolve_time
from relay.rules.matching.filters import rejects
from relay.rules.matching.topics import matches
from relay.text.counts import pluralize

#: A new filter is evaluated on about this number of waiting jobs at most.
MAX_CHECKED_JOBS = 1_000
#: One resend scans at most this number of batches of the tenant's jobs.
MAX_SCANS = 20


class FilterDiscardsError(RelayError):
    """A new filter would discard `jobs` waiting jobs. If `more` is true, additional jobs were not checked."""

    def __init__(self, jobs: int, *, more: bool) -> None:
        effect = f"would discard {'at least ' * more}{pluralize(jobs, 'waiting job')}"
        super().__init__(
            f"nothing was changed: the filter {effect if jobs else 'may discard waiting jobs, too many to check'}; "
            "correct the filter, or confirm it with --force (in the API, `force`)"
        )
        self.jobs = jobs
        self.more = more


async def check_new_filter(scope: TenantScope, name: str, filter_text: str | None) -> None:
    """Raises FilterDiscardsError if the filter could discard waiting jobs that the endpoint's current filter passes."""
    if filter_text is None or filter_text == NO_FILTER:
        return
    check_text(filter=filter_text)
    endpoint = await _read_endpoint(scope, name)
    if filter_text == endpoint.filter:
        return
    new = validate_filter(filter_text)
    try:
        current = _current_filter(endpoint)
    except InvalidFieldError:  # an invalid filter stops deliveries, but discards nothing
        current = None
    if current is not None and current.predicate == new.predicate:
        return
    [(ids, more)] = await scope.database.fetch("endpoint_waiting_ids", {"name": name, "cap": MAX_CHECKED_JOBS})
    payloads = await read_payloads(scope.database, ids)
    discarded = sum(rejects(new, body) and not rejects(current, body) for body in payloads.values())
    more = more or len(payloads) < len(ids)
    if discarded or more:
        raise FilterDiscardsError(discarded, more=more)


async def resend_filtered(
    scope: TenantScope, name: str, *, since: datetime | timedelta, cursor: str | None = None, force: bool = False
) -> resending.Resent:
    """Like `resend_dead`, for the jobs that a filter discarded but that the endpoint's filter and topics now match."""
    endpoint = await _read_endpoint(scope, name)
    current = _current_filter(endpoint)
    topics = [topic.name for topic in await catalog.list_topics(scope.database) if matches(endpoint.topics, topic.name)]
    scan = {
        "tenant": scope.tenant,
        "name": name,
        "topics": topics,
        "since": await resolve_time(scope, since),
        "after": parse_id_cursor(cursor, 0),
        "batch_size": resending.SCAN_SIZE,
        "limit": resending.MAX_JOBS + 1,
    }
    for _ in range(MAX_SCANS):
        [(ids, positions, last_scanned)] = await scope.database.fetch("endpoint_filtered_scan", scan)
        payloads = await read_payloads(scope.database, ids[: resending.MAX_JOBS])
        read = zip(payloads.items(), positions, strict=False)
        matching = {job_id: position for (job_id, body), position in read if not rejects(current, body)}
        scan["after"] = end = positions[len(payloads) - 1] if len(payloads) < len(ids) else last_scanned
        if matching or end is None:
            break
    return await resending.resend_undelivered(scope, name, matching, end, force=force)


async def _read_endpoint(scope: TenantScope, name: str) -> Row:
    async with scope.transaction() as transaction:
        return await scope.lock_endpoint(transaction, name)


def _current_filter(endpoint: Row) -> Filter | None:
    return validate_filter(endpoint.filter, stored=True) if endpoint.filter else None
