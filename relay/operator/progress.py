"""The callback through which a long operation reports its progress."""

from collections.abc import Callable
from dataclasses import dataclass

from relay.database.connection.pool import Database

#: Gets what is counted, such as `jobs examined`, the number so far, and the expected total if that is known.
ProgressCallback = Callable[[str, int, int | None], None]


def no_progress(_what: str, _done: int, _total: int | None) -> None:
    """The `ProgressCallback` of work that nobody watches."""


@dataclass(slots=True)
class LastProgress:
    """A `ProgressCallback` that keeps what it was last told."""

    what: str = ""
    done: int = 0
    total: int | None = None

    def __call__(self, what: str, done: int, total: int | None) -> None:
        self.what, self.done, self.total = what, done, total


async def estimate_job_count(database: Database) -> int | None:
    """Returns about how many jobs a walk through the whole table examines."""
    [(jobs,)] = await database.fetch("job_estimate", {})
    return None if jobs is None else int(jobs)
