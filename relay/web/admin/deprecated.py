"""Adds deprecated keys to API responses for backward compatibility. The dashboard does not use these keys."""

from dataclasses import asdict, dataclass, replace
from typing import Annotated, Any, Literal

from relay.operator.destinations.configured import DestinationView
from relay.operator.jobs.search.listing import JobPage, ListedJob
from relay.operator.status.audit_log import Operation
from relay.web.admin.inputs import Omissible, schema_doc
from relay.web.admin.local import Minute
from relay.web.admin.operation import InlineSchema
from relay.web.admin.service import AdminService, JobView, Overview

_SUMMARY_KEYS = ("holds_lane", "redrive", "behind")


def _deprecated(description: str, **keywords: Any) -> Any:
    return schema_doc(description, deprecated=True, **keywords)


Replica = Annotated[str, _deprecated("The answering replica. Use `here` of `/v1/status`.")]
Minutes = Annotated[
    list[Minute],
    _deprecated(
        "The last hour of the answering replica since its start, oldest first, whatever the `period` is. Use `steps`, "
        "which covers all replicas. With several databases, these minutes count no attempt.",
        minItems=60,
        maxItems=60,
    ),
]
_BY_KEY = _deprecated("Only in a search by `key`. Use the key of the same name in `/v1/jobs/{id}`.")


@dataclass
class _DestinationKeys(InlineSchema):
    breaker: Annotated[
        Literal["closed", "open", "held", "half_open", None],  # noqa: PYI061 - yields a single OpenAPI enum
        _deprecated(
            "The circuit breaker of the answering replica; null if that does not send to the destination. Use "
            "`status.condition.breaker`, which covers all replicas."
        ),
    ]
    success_ratio: Annotated[
        float | None,
        _deprecated(
            "The share of the answering replica's attempts in the last hour that delivered; null without attempts. Use "
            "`status.last_hour.success_ratio`, which covers all replicas. With several databases, it is always null.",
            minimum=0,
            maximum=1,
        ),
    ]


@dataclass
class _JobKeys(InlineSchema):
    history: Annotated[
        list[Operation], _deprecated("The newest 100 operations on the job, newest first. Use `shown.timeline`.")
    ]


@dataclass
class _ListedJobKeys(InlineSchema):
    holds_lane: Annotated[Omissible[bool], _BY_KEY] = None
    redrive: Annotated[Omissible[bool], _BY_KEY] = None
    behind: Annotated[int | None, _BY_KEY] = None


#: For the OpenAPI document: the keys that the functions below add to each type.
ADDED_KEYS: dict[type, type] = {DestinationView: _DestinationKeys, JobView: _JobKeys, ListedJob: _ListedJobKeys}


def status(service: AdminService, overview: Overview) -> dict[str, Any]:
    """Returns the overview as a dict, adding this replica's `breaker` and `success_ratio` to each destination."""
    breakers, ratios = service.local.breakers(), service.local.success_ratios()
    content = asdict(overview)
    for destination in content["destinations"]:
        name = destination["status"]["name"]
        destination.update(breaker=breakers.get(name), success_ratio=ratios.get(name))
    return content


async def job(service: AdminService, view: JobView) -> dict[str, Any]:
    """Returns the job as a dict, adding its audit log entries as `history`."""
    return {**asdict(view), "history": await service.audit_entries(job_id=view.shown.job.id)}


async def jobs(service: AdminService, page: JobPage) -> dict[str, Any]:
    """Returns the result of a search by idempotency key, adding `holds_lane`, `redrive` and `behind` to each job.

    Other job lists omit these keys. Those lists contain more jobs, and computing `behind` (the number of jobs that each
    job blocks) would double their cost.
    """
    summaries = {summary.id: asdict(summary) for summary in await service.summaries([job.id for job in page.jobs])}
    # Retention may have deleted a job since the search.
    content = asdict(replace(page, jobs=[job for job in page.jobs if job.id in summaries]))
    for item in content["jobs"]:
        item.update({name: summaries[item["id"]][name] for name in _SUMMARY_KEYS})
    return content


async def fall_back_to_id(service: AdminService, page: JobPage, key: str) -> JobPage:
    """Returns `page` unchanged if the search by key found jobs. Otherwise treats `key` as a job id and looks it up."""
    return page if page.jobs else replace(page, jobs=await service.find_by_id(key))
