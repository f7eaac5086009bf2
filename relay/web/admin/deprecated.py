"""Adds the deprecated keys to the API's responses. Programs rely on them, so they stay; the dashboard uses none.

openapi.yaml describes each, and names what replaces it.
"""

from dataclasses import asdict, replace
from typing import Any

from relay.operator.jobs.listing import JobPage
from relay.web.admin.service import AdminService, JobView, Overview

_OF_SUMMARY = ("holds_lane", "redrive", "behind")


def status(service: AdminService, overview: Overview) -> dict[str, Any]:
    """Returns the overview, with `breaker` and `success_ratio` of this replica for each destination."""
    breakers, ratios = service.local.breakers(), service.local.success_ratios()
    found = asdict(overview)
    for each in found["destinations"]:
        name = each["status"]["name"]
        each.update(breaker=breakers.get(name), success_ratio=ratios.get(name))
    return found


def traffic(service: AdminService, destination: str | None) -> dict[str, Any]:
    """Returns `replica` and its `minutes`."""
    return {"replica": service.replica, "minutes": service.local.minutes(destination)}


async def job(service: AdminService, view: JobView) -> dict[str, Any]:
    """Returns the job with its `history`."""
    return {**asdict(view), "history": await service.operations(job_id=view.shown.job.id)}


async def jobs(service: AdminService, page: JobPage) -> dict[str, Any]:
    """Returns the result of a search by key, with `holds_lane`, `redrive` and `behind` for each job.

    Other lists are longer, and counting the jobs behind each would double their cost.
    """
    summaries = {each.id: asdict(each) for each in await service.summaries([job.id for job in page.jobs])}
    # Retention may have deleted a job since the search.
    found = asdict(replace(page, jobs=[job for job in page.jobs if job.id in summaries]))
    for each in found["jobs"]:
        each.update({name: summaries[each["id"]][name] for name in _OF_SUMMARY})
    return found


async def or_by_id(service: AdminService, page: JobPage, key: str) -> JobPage:
    """Returns the result of a search by key or, if that is empty, the job that has `key` as its id."""
    return page if page.jobs else replace(page, jobs=await service.listed_by_id(key))
