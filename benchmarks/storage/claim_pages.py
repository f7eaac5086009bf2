"""Measures whether a claim accesses more buffers in a large or unhealthy table, using EXPLAIN (ANALYZE, BUFFERS).

It covers a plain backlog and the situations in `tests/support/engine/claim_cost.py`, at the sizes defined here.
"""

from collections.abc import Mapping
from typing import Annotated

import psycopg

from benchmarks.catalog import Figures
from benchmarks.kit.installations import create_migrated_db
from relay.local.sandbox import Sandbox
from tests.support.engine import claim_cost
from tests.support.engine.jobs import ranges
from tests.support.engine.plan import Planner
from tests.support.postgres import Postgres

SMALL = {**claim_cost.SMALL, "broken": 1_000}
QUICK = {"hot": 20_000, "backoff": 10_000, "blocked": 2_000, "broken": 100_000, "refused": 10_000, "churned": 20_000}
FULL = {
    "hot": 1_000_000,
    "backoff": 100_000,
    "blocked": 50_000,
    "broken": 1_000_000,
    "refused": 100_000,
    "churned": 500_000,
}
BACKLOG = "a backlog"
OPTIONS = {"max_wal_size": "8GB"}


async def _costs(postgres: Postgres, name: str, sizes: Mapping[str, int]) -> dict[str, int]:
    """Returns the highest buffer count of a claim in each situation, over all plan modes and statistics states."""
    dsn = await create_migrated_db(postgres, name)
    found = await claim_cost.costs(dsn, sizes)
    planner = Planner(dsn)
    found |= claim_cost.measure(planner, BACKLOG, ranges("broken"))
    planner.close()
    with psycopg.connect(postgres.dsn(), autocommit=True) as connection:
        connection.execute(f"DROP DATABASE {name}".encode())
    highest: dict[str, int] = {}
    for (situation, _, _), pages in found.items():
        highest[situation] = max(pages, highest.get(situation, 0))
    # Omit the claim without a cursor, which scans all dead tuples that vacuum cannot remove. A replica's claims always
    # use a cursor.
    highest.pop(claim_cost.FROM_THE_FRONT)
    return highest


async def measure_claim_pages(postgres: Postgres, sizes: Mapping[str, int]) -> dict[str, tuple[int, int]]:
    """Returns each situation's buffer count in a small table and in a table of the given sizes."""
    small, large = await _costs(postgres, "flat_small", SMALL), await _costs(postgres, "flat_large", sizes)
    return {situation: (small[situation], pages) for situation, pages in large.items()}


def print_table(found: Mapping[str, tuple[int, int]]) -> None:
    """Prints the result of `measure_claim_pages`."""
    print(f"{'':56}{'small':>7}{'large':>7}{'ratio':>7}")
    for situation, (small, large) in found.items():
        print(f"{situation:56}{small:7}{large:7}{large / small:7.2f}", flush=True)


async def measure(*, jobs: Annotated[int, "number of jobs in the backlog"] = 10_000_000) -> Figures:
    """Prints the table."""
    with Sandbox() as sandbox, Postgres(sandbox, tcp=True, options=OPTIONS) as postgres:
        found = await measure_claim_pages(postgres, {**QUICK, "broken": jobs})
    print(f"Buffers per claim of 64 jobs, with a backlog of {jobs:,} jobs:")
    print_table(found)
    return {"pages": found}
