"""Helpers for lane tests that deliver due jobs, expire a lease or redrive a job."""

from relay.database.connection.pool import Database
from relay.model.delivery import Job
from relay.operator.bulk.dead_letters import DeadLetters
from relay.operator.bulk.report import Report
from relay.operator.jobs.selection import Selection
from tests.support.engine.jobs import claim, done
from tests.support.engine.store import Store

EXPIRED = "locked_until = now() - interval '1 s'"


async def deliver(store: Store, destination: str = "a") -> list[int]:
    """Claims and completes a destination's jobs until none is due. Returns their ids in start order."""
    order: list[int] = []
    running: list[Job] = []
    while running := running or await claim(store, destination):
        order += [job.id for job in running]
        running = (await store.settle([done(job, chain=True) for job in running])).started
    return order


async def redrive(database: Database, *ids: int, force: bool = False) -> Report:
    """Redrives the given dead letters as an operator would."""
    return await DeadLetters(database, actor="ada").redrive(Selection(ids=ids), force=force)
