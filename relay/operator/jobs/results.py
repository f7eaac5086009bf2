"""The latest result of each job in a list, with a one-line excerpt of the response."""

from collections.abc import Collection, Generator
from dataclasses import dataclass

from relay.cooperative import run_cooperatively
from relay.database.connection.pool import Database
from relay.database.row import Row
from relay.model.delivery import JobStatus
from relay.operator.jobs.single import text_or_base64
from relay.text.excerpts import response_excerpt

# Everything that is stored, because the text of an error page often follows kilobytes of styles.
_RESPONSE_BYTES = 4_096
# A response counts as binary unless this many leading bytes are UTF-8.
_SNIFFED_BYTES = 600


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
    return await run_cooperatively(_build_results(await database.fetch("job_results", parameters)))


def _build_results(rows: list[Row]) -> Generator[None, None, dict[int, JobResult]]:
    """Yields after each response, so that parsing hundreds of responses does not delay deliveries."""
    results = {}
    for row in rows:
        results[row.id] = row.into(JobResult, excerpt=_excerpt(row.response or b"", is_failure=row.status != "done"))
        if row.response:
            yield
    return results


def _excerpt(body: bytes, *, is_failure: bool) -> str:
    if not text_or_base64(body[:_SNIFFED_BYTES], truncated=True)[0]:
        return ""
    # Truncation can split the last character.
    return response_excerpt(body.decode(errors="replace").removesuffix("\ufffd"), is_failure=is_failure)
