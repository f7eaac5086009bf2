"""Dry run of request templates: shows the requests that a destination's recent jobs would produce."""

from collections.abc import AsyncIterator
from dataclasses import dataclass

from relay.database.connection.pool import Database
from relay.model.destination import Destination
from relay.operator.jobs.request import JobRequest, preview_request
from relay.operator.jobs.search.listing import newest_ids
from relay.operator.jobs.selection import Selection
from relay.operator.jobs.single import Jobs

# Jobs loaded per query. Kept small because each payload can be up to 1 MiB.
_BATCH_SIZE = 5


@dataclass(frozen=True, slots=True)
class JobRequestPreview:
    """The request that would be sent for a job."""

    id: int
    topic: str
    request: JobRequest


async def try_requests(
    database: Database, destination: Destination, selection: Selection, *, limit: int, database_name: str
) -> AsyncIterator[JobRequestPreview]:
    """Yields the requests for the newest `limit` selected jobs in any status, newest first. Skips erased jobs."""
    ids = sorted(await newest_ids(database, selection, limit=limit), reverse=True)
    for start in range(0, len(ids), _BATCH_SIZE):
        for job, content in reversed(
            await Jobs(database, actor="").load_with_content(ids[start : start + _BATCH_SIZE])
        ):
            if not job.is_erased:
                yield JobRequestPreview(
                    job.id, job.topic, await preview_request(job, content, destination, database_name)
                )
