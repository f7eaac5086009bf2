"""The latest result of each job in a list, with a one-line excerpt of the response."""

from collections.abc import Collection
from dataclasses import dataclass

from relay.database.connection.pool import Database
from relay.model.delivery import JobStatus
from relay.operator.jobs.single import text_or_base64
from relay.text.excerpts import excerpt

_RESPONSE_BYTES = 600


@dataclass(frozen=True, slots=True)
class JobResult:
    """A job's latest result, from job_results.sql. `excerpt` is empty if the response is missing, binary or hidden."""

    id: int
    status: JobStatus
    attempts: int
    http_status: int | None
    error: str | None
    waiting_for: int | None
    excerpt: str


async def job_results(database: Database, ids: Collection[int], *, with_responses: bool) -> dict[int, JobResult]:
    """Returns the results by job id. Jobs that no longer exist are omitted."""
    if not ids:
        return {}
    parameters = {"ids": sorted({*ids}), "response_bytes": _RESPONSE_BYTES if with_responses else 0}
    return {
        row.id: row.into(JobResult, excerpt=excerpt(text_or_base64(row.response or b"", truncated=True)[0] or ""))
        for row in await database.fetch("job_results", parameters)
    }
