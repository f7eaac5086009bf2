"""Shows the requests that a configuration makes of a destination's recent jobs, and sends nothing."""

from collections.abc import AsyncIterator
from dataclasses import dataclass

from relay.database.connection.pool import Database
from relay.model.destination import Destination
from relay.operator.jobs.request import JobRequest, preview_request
from relay.operator.jobs.search.listing import newest_ids
from relay.operator.jobs.selection import Selection
from relay.operator.jobs.single import Jobs

# Each payload can have 1 MiB.
_AT_ONCE = 5


@dataclass(frozen=True, slots=True)
class JobRequestPreview:
    """A job and its request."""

    id: int
    topic: str
    request: JobRequest


async def try_requests(
    database: Database, destination: Destination, selection: Selection, *, limit: int, database_name: str
) -> AsyncIterator[JobRequestPreview]:
    """Yields the requests of the newest `most` selected jobs in any status, newest first, without the erased ones."""
    ids = sorted(await newest_ids(database, selection, limit=limit), reverse=True)
    for start in range(0, len(ids), _AT_ONCE):
        for job, content in reversed(await Jobs(database, actor="").load_with_content(ids[start : start + _AT_ONCE])):
            if not job.is_erased:
                yield JobRequestPreview(
                    job.id, job.topic, await preview_request(job, content, destination, database_name)
                )
