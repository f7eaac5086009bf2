"""Finds invalid jobs, which can be written while the triggers of outbox.job are disabled."""

from psycopg import errors

from relay.database.connection.pool import Database
from relay.database.schema.problems import Problem
from relay.text.messages import Advice

#: Only this many of the newest jobs are checked, because scanning the whole table could take minutes.
MAX_CHECKED_JOBS = 100_000


async def invalid_job_problems(database: Database) -> list[Problem]:
    """Reports the first invalid job among the newest MAX_CHECKED_JOBS. The relay cannot update such a job."""
    [[(first, last)]] = await database.transact(("newest_jobs", {"jobs": MAX_CHECKED_JOBS}))
    rule = None if first is None else await _violated_rule(database, first, last)
    if rule is None:
        return []
    # The error names the violated constraint but not the row, so find the row by binary search.
    while first < last:
        middle = (first + last) // 2
        if violated := await _violated_rule(database, first, middle):
            rule, last = violated, middle
        else:
            first = middle + 1
    message = Advice(
        f"job {first} was written while triggers were disabled, and violates the rule {rule}, so it is not delivered "
        "and can block other jobs",
        "correct it with an UPDATE of outbox.job, and run the check again to find other invalid jobs",
    )
    return [Problem(message, is_fatal=False, is_error=True)]


async def _violated_rule(database: Database, first: int, last: int) -> str | None:
    try:
        await database.transact(("validate_jobs", {"first": first, "last": last}))
    except errors.CheckViolation as error:
        return error.diag.constraint_name
    return None
