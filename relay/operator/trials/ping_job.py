"""Inserts a test job and waits for a replica to deliver it, for `relay ping-job`."""

import asyncio
import time
from dataclasses import dataclass

from relay.database.connection.errors import PRIVILEGE_ERRORS, describe_user_function_error
from relay.database.connection.pool import Database
from relay.errors import DatabaseUnavailableError
from relay.rules.requests.method_and_path import PING_TOPIC

_POLL_S = 0.5
_FINISHED = frozenset({"done", "dead", "discarded"})


@dataclass(frozen=True, slots=True)
class PingJob:
    """The state of a test job when the wait ended."""

    id: int
    status: str
    attempts: int


async def send_ping_job(database: Database, destination: str, *, wait_s: float) -> PingJob:
    """Inserts a `relay.ping` job for `destination`, and waits up to `wait_s` for the job to finish."""
    try:
        _, [(job_id,)] = await database.transact(
            ("skip_strict_mode", {}), ("ping_job_insert", {"destination": destination, "topic": PING_TOPIC})
        )
    except PRIVILEGE_ERRORS as error:
        reason = f"{error.diag.message_primary}; inserting a job requires the role outbox_producer"
        raise DatabaseUnavailableError(
            f"the database denied access: {describe_user_function_error(error) or reason}"
        ) from error
    deadline = time.monotonic() + wait_s
    while True:
        rows = await database.fetch("job_summaries", {"ids": [job_id], "max_ages_s": None})
        # With `retention.done_s: 0`, a job is deleted as soon as it is delivered.
        job = rows[0].into(PingJob) if rows else PingJob(job_id, "done", 1)
        if job.status in _FINISHED or time.monotonic() >= deadline:
            return job
        await asyncio.sleep(_POLL_S)
