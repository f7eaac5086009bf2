"""Finds jobs that were written while the triggers of outbox.job were disabled."""

from psycopg import errors

from relay.database.connection.pool import Database
from relay.database.schema.problems import Problem
from relay.text.messages import Advice

#: How many of the newest jobs are read. The whole table could take minutes.
MAX_CHECKED_JOBS = 100_000


async def invalid_job_problems(database: Database) -> list[Problem]:
    """Reports the first job, among the NEWEST, whose state is invalid: no statement of the relay can change it."""
    [[(first, last)]] = await database.transact(("newest_jobs", {"jobs": MAX_CHECKED_JOBS}))
    rule = None if first is None else await _broken_rule(database, first, last)
    if rule is None:
        return []
    # The error names the rule but not the row.
    while first < last:
        middle = (first + last) // 2
        if found := await _broken_rule(database, first, middle):
            rule, last = found, middle
        else:
            first = middle + 1
    sentence = Advice(
        f"job {first} was written while triggers were disabled, and violates the rule {rule}, so it is not delivered "
        "and can block other jobs",
        "correct it with an UPDATE of outbox.job, and run the check again to find other invalid jobs",
    )
    return [Problem(sentence, is_fatal=False, is_error=True)]


async def _broken_rule(database: Database, first: int, last: int) -> str | None:
    try:
        await database.transact(("validate_jobs", {"first": first, "last": last}))
    except errors.CheckViolation as error:
        return error.diag.constraint_name
    return None
