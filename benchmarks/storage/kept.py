"""Measures how delivered jobs affect claims, while retention keeps them and while it deletes them.

One table has no delivered jobs, and another has `--jobs` of them with payloads of `--payload-bytes`. Claims of 64 jobs
alternate between the two tables, and between idle retention and retention that deletes at a replica's normal pace.
Background load therefore affects all three cases equally.

Each ratio compares a line with the line above, and the target is at most 1.1. A larger table has a deeper primary key
index, and each extra level costs one page per job. CPU time is measured for the claiming session.
"""

import asyncio
import random
import statistics
import time
from contextlib import suppress
from itertools import cycle
from typing import NamedTuple

from benchmarks.catalog import Figures
from benchmarks.kit.cpu import process_cpu_s
from benchmarks.kit.installations import create_migrated_db
from benchmarks.kit.jobs import connect, fetch_row
from benchmarks.storage.retain import INSERT_OLD_JOBS, JOBS, OPTIONS, SLOTS, claim_cost, fill
from relay.config.sections import RetentionSection
from relay.database.connection.pool import Database
from relay.local.sandbox import Sandbox
from relay.maintenance.retention import Pruner
from relay.model.served import ServedDestinations
from tests.support.engine.plan import Planner
from tests.support.postgres import Postgres

_ROUNDS = 12
_CLAIMS = 20
_BYTES = """
SELECT pg_table_size('outbox.job')::float8, pg_relation_size('outbox.job_pkey')::float8,
       pg_relation_size('outbox.job_finished')::float8
"""
_WEEK = 500 * 7 * 86_400


class Cost(NamedTuple):
    """The buffer count, duration and CPU time of one claim."""

    pages: float
    ms: float
    cpu_ms: float


class Table:
    """A job table that contains delivered jobs, and a session that claims pending jobs from it."""

    def __init__(self, dsn: str, jobs: int, payload_bytes: int) -> None:
        fill(dsn, INSERT_OLD_JOBS, payload_bytes, jobs)
        with connect(dsn) as connection:
            self.sizes = fetch_row(connection, _BYTES)
            # A rolled-back claim leaves dead index entries, so each claim gets its own destination.
            names = [f"probe-{number}" for number in range(_ROUNDS * _CLAIMS)]
            for name in names:
                connection.execute(JOBS, (name, SLOTS))
            connection.execute("VACUUM ANALYZE outbox.job")
            if not jobs:
                # In this small table, autovacuum would run every few claims, and make them slower than in the large
                # table.
                connection.execute("ALTER TABLE outbox.job SET (autovacuum_enabled = false)")
        self.dsn = dsn
        self._names = cycle(names)
        self.planner = Planner(dsn)
        [[self._pid]] = self.planner.fetch("SELECT pg_backend_pid()")

    def claims(self) -> list[Cost]:
        """Runs `_CLAIMS` claims, and returns the cost of each."""
        found = []
        for _ in range(_CLAIMS):
            began_s = process_cpu_s(self._pid)
            pages, ms = claim_cost(self.planner, next(self._names))
            found.append(Cost(pages, ms, 1000 * (process_cpu_s(self._pid) - began_s)))
        return found


async def alternate_claims(none: Table, kept: Table) -> tuple[dict[str, list[Cost]], float]:
    """Returns the claim costs for each case, and the total seconds that retention spent deleting."""
    costs: dict[str, list[Cost]] = {"none": [], "kept": [], "deleted meanwhile": []}
    deleting_s = 0.0
    async with Database(kept.dsn, name="retention", pool_size=1) as database:
        retention = RetentionSection(done_s=3_600)
        pruner = Pruner(database, ServedDestinations(), lambda: retention, wake=lambda _: None, rng=random.Random(1))

        async def delete() -> None:
            while True:
                await asyncio.sleep(await pruner.step())

        for number in range(_ROUNDS):
            # Shuffle the cases, because vacuum runs after each deletion and affects the next case.
            for name in random.Random(number).sample(list(costs), len(costs)):
                began_s = time.monotonic()
                deleting = asyncio.create_task(delete()) if name == "deleted meanwhile" else None
                costs[name] += await asyncio.to_thread((none if name == "none" else kept).claims)
                if deleting:
                    deleting.cancel()
                    with suppress(asyncio.CancelledError):
                        await deleting
                    deleting_s += time.monotonic() - began_s
    return costs, deleting_s


async def measure(*, jobs: int = 2_000_000, payload_bytes: int = 500) -> Figures:
    """Prints the storage per job, the deletion rate and the claim costs."""
    with Sandbox() as sandbox, Postgres(sandbox, tcp=True, options=OPTIONS) as postgres:
        none = Table(await create_migrated_db(postgres, "none"), 0, payload_bytes)
        kept = Table(await create_migrated_db(postgres, "kept"), jobs, payload_bytes)
        costs, deleting_s = await alternate_claims(none, kept)
        [[left]] = kept.planner.fetch("SELECT count(*) FROM outbox.job WHERE status = 'done'")
        none.planner.close()
        kept.planner.close()
    table, *indexes = (size / jobs for size in kept.sizes)
    per_s = (jobs - left) / deleting_s
    print(
        f"{jobs:,} delivered jobs of {payload_bytes} bytes: {table:.0f} bytes each in the table,"
        f" {sum(indexes):.0f} in indexes"
    )
    print(f"a week at 500 jobs/s: {_WEEK / 1e6:.0f} million jobs, {_WEEK * (table + sum(indexes)) / 1e9:.0f} GB")
    print(f"{per_s:.0f} rows deleted per second; one day's 43.2 million rows take {43.2e6 / per_s / 3_600:.1f} h")
    medians = {name: Cost(*map(statistics.median, zip(*found, strict=True))) for name, found in costs.items()}
    previous = medians["none"]
    for name, cost in medians.items():
        pages, ms, cpu_ms = (one / other for one, other in zip(cost, previous, strict=True))
        print(f"claim of 64, {name:18}{cost.pages:5.0f} pages ({pages:.2f}), {cost.ms:6.2f} ms ({ms:.2f}),", end=" ")
        print(f"CPU {cost.cpu_ms:5.2f} ms ({cpu_ms:.2f})")
        previous = cost
    return {"claim": {name: cost._asdict() for name, cost in medians.items()}, "deleted_per_s": per_s}
