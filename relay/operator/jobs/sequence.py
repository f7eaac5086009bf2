"""Finds a job by its Relay-Sequence, which differs from the id if the job has moved to the end of its lane.

Ids and positions come from one sequence, so a number never names two jobs.
"""

from collections.abc import Sequence

from relay.database.connection.pool import Database


async def find_moved_ids(database: Database, numbers: Sequence[int]) -> dict[int, int]:
    """Maps each number that is the Relay-Sequence of a moved job to that job's id."""
    return dict(await database.fetch("job_at_position", {"positions": list(numbers)})) if numbers else {}


async def resolve_job_id(database: Database, number: int) -> int:
    """Returns the id of the job that has this id or Relay-Sequence, or `number` if there is no such job."""
    return (await find_moved_ids(database, [number])).get(number, number)


async def describe_missing_jobs(database: Database, numbers: Sequence[int]) -> list[str]:
    """Returns an error message for each of these numbers, none of which is a job's id."""
    moved_ids = await find_moved_ids(database, numbers)
    return [missing_job_message(number, moved_ids.get(number)) for number in numbers]


def missing_job_message(number: int, moved_id: int | None) -> str:
    """Returns the error message for an unknown id. `moved_id` is the job that has the number as its Relay-Sequence."""
    if moved_id is None:
        return f"there is no job {number}"
    return f"{number} is not a job id, but the Relay-Sequence of job {moved_id}; use that id"
