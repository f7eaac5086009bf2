"""What a text in the Find box can mean: a job's id, an idempotency key, a tenant, an entity key or an endpoint."""

import contextlib
from typing import NamedTuple

from relay.endpoints.scope import is_endpoint_name
from relay.errors import NotFoundError
from relay.operator.timeline.entity import EntityReader, TimerSearch
from relay.web.admin.links import entity_path, jobs_path
from relay.web.admin.service import AdminService


class SearchMatch(NamedTuple):
    """What the text is, such as `tenant`, and the path of its page."""

    kind: str
    path: str


async def find_matches(service: AdminService, sought: str) -> list[SearchMatch]:
    """Returns each meaning for which a bounded search finds a job. A number is often an id and a tenant at once."""
    paths = {
        "job id": await _by_id(service, sought),
        "idempotency key": await _by_key(service, sought),
        "tenant": await _by_filter(service, tenant=sought),
        "entity key": await _by_entity(service, sought),
        "endpoint": await _by_endpoint(service, sought),
    }
    if (paths["idempotency key"] or "").removesuffix("?partial=1") == paths["job id"]:
        paths["idempotency key"] = None
    return [SearchMatch(kind, path) for kind, path in paths.items() if path]


async def history_search_path(service: AdminService, sought: str) -> str | None:
    """Returns the path of the list that searches on for an entity, unless its first page has examined all jobs."""
    page = await service.jobs({"entity": sought}, None, limit=1)
    return None if page.complete else jobs_path(entity=sought)


async def _by_id(service: AdminService, sought: str) -> str | None:
    found = await service.find_by_id(sought)
    return f"/jobs/{found[0].id}" if found else None


async def _by_key(service: AdminService, key: str) -> str | None:
    page = await service.jobs({"key": key}, None, limit=2, key_lookup=True)
    if len(page.jobs) == 1:
        # With `partial`, the job's page says that older jobs can have the same key.
        return f"/jobs/{page.jobs[0].id}" + ("" if page.complete else "?partial=1")
    return jobs_path(key=key) if page.jobs else None


async def _by_entity(service: AdminService, key: str) -> str | None:
    """An entity may have only timers so far."""
    if await _by_filter(service, entity=key):
        return entity_path(key)
    timers = await EntityReader(service.database, key, None).search_timers(TimerSearch(), max_batches=1)
    return entity_path(key) if timers.found else None


async def _by_endpoint(service: AdminService, name: str) -> str | None:
    """Returns the path of an endpoint's page, or that of its jobs if the endpoint was deleted; else None."""
    if not is_endpoint_name(name):
        return None
    if service.has_endpoints:
        with contextlib.suppress(NotFoundError):
            await service.tenants.owner_scope(name)
            return f"/endpoints/{name}"
    return await _by_filter(service, destination=name)


async def _by_filter(service: AdminService, **filters: str) -> str | None:
    page = await service.jobs(filters, None, limit=1)
    if page.jobs:
        return jobs_path(**filters)
    if page.complete:
        return None
    # A job that is stuck can be older than those on the first page. The index of its status still has it.
    counts = await service.job_counts(filters)
    return next((jobs_path(status=status, **filters) for status, count in counts.items() if count.jobs), None)
