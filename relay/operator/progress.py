"""The callback through which a long operation reports its progress."""

from collections.abc import Callable
from dataclasses import dataclass

from relay.database.connection.pool import Database

#: Gets what is counted, such as `jobs examined`, the number so far, and the expected total if that is known.
Progress = Callable[[str, int, int | None], None]


def unobserved(_what: str, _done: int, _total: int | None) -> None:
    """The `Progress` of work that nobody watches."""


@dataclass(slots=True)
class LastProgress:
    """A `Progress` that keeps what it was last told."""

    what: str = ""
    done: int = 0
    total: int | None = None

    def __call__(self, what: str, done: int, total: int | None) -> None:
        self.what, self.done, self.total = what, done, total


async def estimated_jobs(database: Database) -> int | None:
    """Returns about how many jobs a walk through the whole table examines."""
    [(jobs,)] = await database.fetch("job_estimate", {})
    return None if jobs is None else int(jobs)
