"""How long work says how far it has come."""

from collections.abc import Callable

from relay.database.connection.pool import Database

#: Gets what is counted, such as `jobs examined`, the number so far, and the expected total if that is known.
Progress = Callable[[str, int, int | None], None]


def unobserved(_what: str, _done: int, _total: int | None) -> None:
    """The `Progress` of work that nobody watches."""


async def estimated_jobs(database: Database) -> int | None:
    """Returns about how many jobs a walk through the whole table examines."""
    [(jobs,)] = await database.fetch("job_estimate", {})
    return None if jobs is None else int(jobs)
