"""How a burst of one entity is put aside, with other work in it; the real claimer and the real store."""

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
# Every so many jobs one of another entity.
EVERY = 500
_INSERT = b"""
INSERT INTO outbox.job (topic, destination, entity_key, payload)
SELECT 't', 'bench', CASE WHEN n %% %s = 0 THEN 'other-' || n ELSE 'hot' END, '{}' FROM generate_series(1, %s) n
"""
_PENDING = "SELECT count(*) FROM outbox.job WHERE status = 'pending'"


@dataclass(frozen=True)
class Burst:
    """`rounds` claims until nothing of the burst was due any more."""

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
    """Inserts `jobs` in one transaction and claims until all others are delivered and the burst is put aside."""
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
