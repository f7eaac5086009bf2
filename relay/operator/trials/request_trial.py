"""Shows the requests that a configuration makes of a destination's recent jobs, and sends nothing."""

from dataclasses import dataclass

from relay.database.connection.pool import Database
from relay.model.destination import Destination
from relay.operator.jobs.listing import newest_ids
from relay.operator.jobs.request import JobRequest, request_of
from relay.operator.jobs.selection import Selection
from relay.operator.jobs.single import Jobs


@dataclass(frozen=True, slots=True)
class TriedJob:
    """A job and its request."""

    id: int
    topic: str
    request: JobRequest


@dataclass(frozen=True, slots=True)
class RequestTrial:
    """The jobs of a destination that were tried, newest first."""

    destination: str
    jobs: list[TriedJob]


async def try_requests(
    database: Database, destination: Destination, selection: Selection, *, most: int, database_name: str
) -> RequestTrial:
    """Makes the requests of the newest `most` selected jobs in any status, and leaves out the erased ones."""
    stored = await Jobs(database, actor="").stored(await newest_ids(database, selection, most=most))
    tried = [
        TriedJob(job.id, job.topic, await request_of(job, content, destination, database_name))
        for job, content in reversed(stored)
        if not job.is_erased
    ]
    return RequestTrial(destination.name, tried)
