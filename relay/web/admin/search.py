"""The dashboard's Find box: looks up a job id, Relay-Sequence, idempotency key, tenant, entity key or endpoint."""

import contextlib
from typing import NamedTuple

from relay.endpoints.scope import is_endpoint_name
from relay.errors import NotFoundError
from relay.operator.timeline.entity import EntityReader, TimerSearch
from relay.web.admin.links import entity_path, jobs_path
from relay.web.admin.service import AdminService


class SearchMatch(NamedTuple):
    """One interpretation of the search text, such as `tenant`, and the path of the matching page."""

    kind: str
    path: str


async def find_matches(service: AdminService, text: str) -> list[SearchMatch]:
    """Returns a match for each kind of identifier under which a quick, limited search finds `text`.

    There can be several matches: a number is often both a job id and a tenant.
    """
    number_kind, number_path = await _by_number(service, text)
    paths = {
        number_kind: number_path,
        "idempotency key": await _by_key(service, text),
        "tenant": await _by_filter(service, tenant=text),
        "entity key": await _by_entity(service, text),
        "endpoint": await _by_endpoint(service, text),
    }
    if (paths["idempotency key"] or "").removesuffix("?partial=1") == number_path:
        paths["idempotency key"] = None
    return [SearchMatch(kind, path) for kind, path in paths.items() if path]


async def history_search_path(service: AdminService, text: str) -> str | None:
    """Returns the path of a job list that keeps searching for this entity key, or None if all jobs were searched."""
    page = await service.jobs({"entity": text}, None, limit=1)
    return None if page.complete else jobs_path(entity=text)


async def _by_number(service: AdminService, text: str) -> tuple[str, str | None]:
    """Returns the kind of number that `text` is, and the path of its job. The number may follow a `#`."""
    text = text.removeprefix("#").lstrip()
    if not (jobs := await service.find_by_id(text)):
        return "job id", None
    return "job id" if jobs[0].id == int(text) else "Relay-Sequence", f"/jobs/{jobs[0].id}"


async def _by_key(service: AdminService, key: str) -> str | None:
    page = await service.jobs({"key": key}, None, limit=2, key_lookup=True)
    if len(page.jobs) == 1:
        # `?partial=1` makes the job page warn that older jobs, which were not searched, may have the same key.
        return f"/jobs/{page.jobs[0].id}" + ("" if page.complete else "?partial=1")
    return jobs_path(key=key) if page.jobs else None


async def _by_entity(service: AdminService, key: str) -> str | None:
    """Returns the path of the entity's page if the entity has jobs or timers, otherwise None."""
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
    # The search above covered only recent jobs. The per-status counts use other indexes, so they find old stuck jobs
    # too.
    counts = await service.job_counts(filters)
    return next((jobs_path(status=status, **filters) for status, count in counts.items() if count.jobs), None)
