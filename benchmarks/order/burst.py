"""Measures how quickly the real claimer and store mark one entity's burst as blocked, with other jobs mixed in."""

import math
import time
from dataclasses import dataclass

from benchmarks.kit.jobs import DESTINATION, connect, fetch_row, truncate_outbox
from relay.database.connection.pool import Database
from relay.engine.claim.search import MAX_BATCH_SIZE
from relay.model.delivery import Settlement
from tests.support.engine.claimer import SlotClaimer
from tests.support.engine.store import Store

SLOTS = 64
# One in this number of jobs belongs to another entity.
EVERY = 500
_INSERT = b"""
INSERT INTO outbox.job (topic, destination, entity_key, payload)
SELECT 't', 'bench', CASE WHEN n %% %s = 0 THEN 'other-' || n ELSE 'hot' END, '{}' FROM generate_series(1, %s) n
"""
_PENDING = "SELECT count(*) FROM outbox.job WHERE status = 'pending'"


@dataclass(frozen=True)
class Burst:
    """The result for a burst of `jobs` jobs. It took `rounds` claims until no job was pending."""

    jobs: int
    rounds: int
    bound: int
    us_per_job: float
    others: int


async def _deliver_others(slots: SlotClaimer, store: Store) -> int:
    """Settles the jobs that are not part of the burst, which frees their slots. Returns how many."""
    others = [job for job in slots.jobs if job.entity_key != "hot"]
    slots.jobs.clear()
    if others:
        await store.settle([Settlement(job, "done", chain=True) for job in others])
    slots.free += len(others)
    return len(others)


async def measure_burst(dsn: str, jobs: int) -> Burst:
    """Inserts `jobs` in one transaction, and claims until the burst is blocked and all other jobs are delivered."""
    rounds, others, spent_s = 0, 0, 0.0
    with connect(dsn) as connection:
        truncate_outbox(connection)
        connection.execute(_INSERT, (EVERY, jobs))
        async with Database(dsn, name="burst") as database:
            store = Store(database, locked_by="burst", lease_s=600.0)
            slots = SlotClaimer(store, DESTINATION, free=SLOTS)
            while fetch_row(connection, _PENDING) != (0,):
                started_s = time.monotonic()
                await slots.claimer.step()
                spent_s += time.monotonic() - started_s
                rounds += 1
                others += await _deliver_others(slots, store)
    bound = math.ceil(math.log2(MAX_BATCH_SIZE / SLOTS) + jobs / MAX_BATCH_SIZE)
    return Burst(jobs, rounds, bound, 1e6 * spent_s / jobs, others)
