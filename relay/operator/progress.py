"""The callback through which a long operation reports its progress."""

from collections.abc import Callable
from dataclasses import dataclass

from relay.database.connection.pool import Database

#: Called with a label such as `jobs examined`, the count so far, and the expected total (None if unknown).
ProgressCallback = Callable[[str, int, int | None], None]


def no_progress(_what: str, _done: int, _total: int | None) -> None:
    """A `ProgressCallback` that does nothing."""


@dataclass(slots=True)
class LastProgress:
    """A `ProgressCallback` that stores the arguments of its latest call."""

    what: str = ""
    done: int = 0
    total: int | None = None

    def __call__(self, what: str, done: int, total: int | None) -> None:
        self.what, self.done, self.total = what, done, total


async def estimate_job_count(database: Database) -> int | None:
    """Returns the planner's row estimate for the job table, or None if there is no estimate."""
    [(jobs,)] = await database.fetch("job_estimate", {})
    return None if jobs is None else int(jobs)
