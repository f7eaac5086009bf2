"""The retry button of a failed job that is already due, and so waits for its receiver rather than its own backoff."""

from collections.abc import Iterable
from urllib.parse import quote

from relay.database.connection.pool import Database
from relay.model.endpoints import is_endpoint
from relay.model.job_state import JobState
from relay.operator.destinations.registry import Destinations
from relay.operator.timeline.record import JobRecord
from relay.web.admin.remedies import Action


async def load_due_retry_buttons(database: Database, jobs: Iterable[JobState | JobRecord]) -> dict[int, Action]:
    """Returns the button for each job, by id. Pages show it unless the job's own backoff can be skipped instead.

    A job gets no button if its destination is paused or unregistered, or if its endpoint is not waiting for a probe.
    """
    # Check `claims` too, because some failures use no attempt, and an operator can reset the attempt count.
    failed = {job.id: job.destination or "" for job in jobs if job.status == "pending" and (job.attempts or job.claims)}
    buttons = dict[int, Action]()
    if endpoint_job_ids := [job_id for job_id, name in failed.items() if is_endpoint(name)]:
        [rows] = await database.transact(("jobs_awaiting_probe", {"ids": endpoint_job_ids}))
        buttons = {row.id: Action("Retry now", f"/jobs/retry?id={row.id}") for row in rows}
    if len(endpoint_job_ids) < len(failed):
        # Only the destination's "Retry now" page ends a circuit breaker or Retry-After wait.
        active = {entry.name for entry in await Destinations(database).registered() if not entry.paused}
        buttons |= {
            job_id: Action(f"Retry {name} now", f"/destinations/{quote(name, safe='')}/send")
            for job_id, name in failed.items()
            if name in active and not is_endpoint(name)
        }
    return buttons
