"""Measures the cost of old rows: operator commands on 2 million jobs, retention during deliveries, and table bloat.

Bloat is measured over 20 turnovers, each of which replaces all rows. Compare the ratios, since the absolute numbers
depend on the machine.
"""

import os
import platform
import statistics
import time
from collections.abc import Mapping, Sequence
from contextlib import closing

import psycopg

from benchmarks.catalog import Figures
from benchmarks.kit.counting_receiver import receiver
from benchmarks.kit.installations import create_migrated_db, installation_on, running_replica
from benchmarks.kit.jobs import DESTINATION, connect, fetch_row, truncate_outbox
from relay.database.connection.pool import Database
from relay.engine.claim.store import claim_parameters
from relay.local.sandbox import Sandbox
from relay.maintenance.deletion import prune_jobs
from relay.model.claim import ClaimRange
from relay.model.delivery import MAX_ID, Settlement
from relay.operator.bulk.dead_letters import BEHIND_CAP
from relay.operator.jobs.search.executor import scan_parameters
from relay.operator.jobs.search.plan import Facts, dead_scan
from relay.operator.jobs.search.query import JobQuery
from relay.operator.status.snapshot import (
    COUNT_CAP,
    MAX_LANES_SCANNED,
    MAX_LANES_SHOWN,
    MIN_CAP_PER_DESTINATION,
    per_destination,
)
from tests.support.engine.backlog import disable_autovacuum
from tests.support.engine.plan import Planner, buffers
from tests.support.engine.store import Store
from tests.support.installation import Installation
from tests.support.postgres import Postgres
from tests.support.scenario import Length
from tests.support.waiting import eventually

# `autovacuum_naptime` is scaled down like the table, or a short run would end before the first autovacuum. Full-page
# writes are off, so that the WAL volume reflects the jobs and not the timing of checkpoints.
OPTIONS = {"autovacuum_naptime": "1s", "full_page_writes": "off", "max_wal_size": "4GB", "synchronous_commit": "off"}
SLOTS = 64
_CHUNK = 500
_VACUUMS_PER_TURNOVER = 4
_BYTES = 490
_PROBES = 15

# Every page mixes all destinations. Of every ten jobs, six are done, two are pending, one is blocked and one is dead.
_MIX = """
INSERT INTO outbox.job (destination, topic, entity_key, payload, claims, status, holds_lane, run_at, finished_at)
SELECT 'd' || n %% {destinations} + 1, 't', CASE WHEN k.status IN ('blocked', 'dead') THEN 'e' || n / 100 END, '{{}}',
       1, k.status, k.status <> 'done', now() + (n %% 3 - 1.5) * interval '1 h',
       CASE WHEN k.status IN ('done', 'dead') THEN now() - n * interval '1 ms' END
  FROM generate_series(1, %s) AS n
 CROSS JOIN LATERAL (
       SELECT ('{{done,done,done,done,done,done,pending,pending,blocked,dead}}'::text[])
              [1 + n / {destinations} %% 10] AS status) k
"""
_HISTORY = """
INSERT INTO outbox.attempt (job_id, claim, attempt, replica, error_class, detail, duration_s)
SELECT j.id, 1, 1, 'r', 'status', 'answered 503', 0.1 FROM outbox.job j WHERE j.status = 'dead';
INSERT INTO outbox.operation (actor, verb, job_id, destination)
SELECT 'ada', 'redrive', j.id, j.destination FROM outbox.job j WHERE j.status = 'dead';
"""
INSERT_OLD_JOBS = b"""
INSERT INTO outbox.job (destination, topic, payload, claims, status, holds_lane, finished_at)
SELECT 'bench', 't', to_json(repeat('x', %s)), 1, 'done', false, now() - interval '2 h' - n * interval '1 ms'
  FROM generate_series(1, %s) AS n
"""
JOBS = (
    b"INSERT INTO outbox.job (destination, topic, payload) SELECT %s, 't', to_json(repeat('x', 490))"
    b" FROM generate_series(1, %s)"
)
_UNSENT = (
    b"SELECT EXISTS (SELECT FROM outbox.job WHERE status = 'pending' AND destination = 'bench')"
    b" OR EXISTS (SELECT FROM outbox.job WHERE status = 'running' AND destination = 'bench')"
)
_ANY_OLD = (
    b"SELECT EXISTS (SELECT FROM outbox.job WHERE status IN ('done', 'discarded')"
    b" AND finished_at < now() - interval '1 h')"
)
_SIZES = """
SELECT c.relname, pg_relation_size(c.oid) / 8192
  FROM pg_class c
 WHERE c.oid = 'outbox.job'::regclass
    OR c.oid IN (SELECT indexrelid FROM pg_index WHERE indrelid = 'outbox.job'::regclass)
"""
_LISTED = 100
_DEAD = dead_scan(JobQuery(status="dead"), Facts())
_COMMANDS: Mapping[str, Sequence[tuple[str, Mapping[str, object]]]] = {
    "relay dead list": [(_DEAD.statement, scan_parameters(_DEAD, _DEAD.start, batch_size=1_000, limit=1_000))],
    "relay operations": [("operations", {"destination": "d1", "job_id": None, "limit": _LISTED, "max_id": MAX_ID})],
}


def _status(destinations: int) -> Sequence[tuple[str, Mapping[str, object]]]:
    """Returns the statements that `relay status` runs, with their parameters."""
    cap = per_destination(COUNT_CAP, destinations, minimum=MIN_CAP_PER_DESTINATION)
    names = [f"d{number}" for number in range(1, destinations + 1)]
    lanes = {
        "destinations": names,
        "max_lanes": per_destination(MAX_LANES_SCANNED, destinations),
        "first_ids": None,
        "left_out": [],
        "late_ids": [],
        "show": MAX_LANES_SHOWN,
        "cap": cap,
        "detailed": True,
    }
    status = {"cap": cap, "running": True, "left_out": None, "large": []}
    last = ("last_deliveries", {"destinations": names})
    return [("status", status), ("lanes", lanes), last, ("unrouted", {"cap": cap}), ("replicas", {})]


def fill(dsn: str, statement: bytes, *values: int) -> None:
    """Empties the outbox, inserts rows with triggers disabled, and analyzes the job table."""
    with connect(dsn) as connection:
        truncate_outbox(connection)
        connection.execute("SET session_replication_role = replica")
        connection.execute(statement, values)
        connection.execute("ANALYZE outbox.job")


def measure_commands(dsn: str, jobs: int, destinations: int) -> Figures:
    """Measures the buffers that operator commands read. Each dead job has one failed attempt and one operation."""
    fill(dsn, _MIX.format(destinations=destinations).encode(), jobs)
    with connect(dsn) as connection:
        names = "INSERT INTO outbox.destination (name) SELECT 'd' || n FROM generate_series(1, %s) AS n"
        connection.execute(names, (destinations,))
        connection.execute(_HISTORY)
        connection.execute("ANALYZE outbox.attempt, outbox.operation")
    print(f"\nBuffers read per command, with {jobs:,} jobs and {destinations} destinations:")
    results = {}
    with closing(Planner(dsn)) as planner, planner.use_statistics("analysed"):
        for command, statements in {"relay status": _status(destinations), **_COMMANDS}.items():
            pages = {
                name: buffers(planner.explain(name, values, "custom", analyze=True)) for name, values in statements
            }
            if command == "relay dead list":
                listed = planner.fetch("SELECT id FROM outbox.job WHERE status = 'dead' ORDER BY id LIMIT %s", _LISTED)
                count_behind = {"ids": [job for (job,) in listed], "cap": BEHIND_CAP}
                pages["count_behind"] = buffers(planner.explain("count_behind", count_behind, "custom", analyze=True))
            total = sum(pages.values())
            print(f"  {command:18}{total:8,}  {', '.join(f'{name} {n:,}' for name, n in pages.items())}")
            results[f"{command.replace(' ', '_')}_pages_{destinations}_destinations"] = total
    return results


def claim_cost(planner: Planner, destination: str = "probe") -> tuple[int, float]:
    """Returns the buffer count and duration in ms of one claim of 64 jobs, which is rolled back."""
    ranges = [ClaimRange(destination, priority, SLOTS, SLOTS) for priority in range(4)]
    parameters = {
        **claim_parameters(ranges, single_row=False),
        "locked_by": "probe",
        "lease_s": 60.0,
        "inline_bytes": 1 << 20,
    }
    with planner.use_statistics("analysed"):
        started_s = time.perf_counter()
        pages = buffers(planner.explain("claim", parameters, "custom", analyze=True))
        return pages, 1000 * (time.perf_counter() - started_s)


async def _deliver(connection: psycopg.Connection, planner: Planner, jobs: int) -> tuple[float, int, float]:
    """Delivers `jobs` jobs. Returns the throughput, and the cost of a concurrent claim for another destination."""
    started_s = time.monotonic()
    connection.execute(JOBS, (DESTINATION, jobs))
    cost = claim_cost(planner)
    await eventually(lambda: not fetch_row(connection, _UNSENT.decode())[0], "the deliveries", every_s=0.02)
    return jobs / (time.monotonic() - started_s), *cost


async def measure_retention(installation: Installation, old: int, jobs: int) -> Figures:
    """Compares deliveries while retention deletes `old` finished rows with deliveries while nothing is deleted."""
    dsn = installation.dsn
    fill(dsn, INSERT_OLD_JOBS, _BYTES, old)
    bursts: dict[bool, list[tuple[float, int, float]]] = {False: [], True: []}
    took_s = 0.0
    with connect(dsn) as connection, closing(Planner(dsn)) as planner, receiver(0) as url:
        connection.execute(JOBS, ("probe", 10 * SLOTS))
        for is_deleting, found in bursts.items():
            retention = {"done_s": 3600 if is_deleting else 30 * 86_400, "batch": 5_000, "sweep_s": 1}
            started_s = time.monotonic()
            async with running_replica(
                installation, {DESTINATION: {"url": url, "max_in_flight": SLOTS}}, retention=retention
            ):
                while fetch_row(connection, _ANY_OLD.decode())[0] if is_deleting else len(found) < _PROBES:
                    found.append(await _deliver(connection, planner, jobs))
            took_s = time.monotonic() - started_s
    medians = {
        is_deleting: list(map(statistics.median, zip(*found, strict=True))) for is_deleting, found in bursts.items()
    }
    print(f"\n{old:,} finished rows deleted in {took_s:.0f} s, while jobs were delivered in bursts of {jobs}")
    print(f"  {'':14}{'jobs/s':>8}{'claim, pages':>14}{'claim, ms':>11}")
    for is_deleting, (rate, pages, ms) in medians.items():
        print(f"  {'deleting' if is_deleting else 'not deleting':14}{rate:8.0f}{pages:14.0f}{ms:11.1f}")
    ratios = [during / alone for alone, during in zip(medians[False], medians[True], strict=True)]
    print(f"  {'ratio':14}{ratios[0]:8.2f}{ratios[1]:14.2f}{ratios[2]:11.2f}")
    return {
        "cleaned_rows_per_s": old / took_s,
        "cleaning_jobs_ratio": ratios[0],
        "cleaning_claim_pages_ratio": ratios[1],
        "cleaning_claim_ms_ratio": ratios[2],
    }


async def _replace(store: Store, connection: psycopg.Connection, jobs: int, *, keep_done: bool) -> None:
    """Inserts, claims, settles and deletes `jobs` jobs."""
    ranges = [ClaimRange("bench", priority, _CHUNK, _CHUNK) for priority in range(4)]
    for _ in range(jobs // _CHUNK):
        connection.execute(JOBS, ("bench", _CHUNK))
        claimed = (await store.claim(ranges)).jobs
        assert len(claimed) == _CHUNK
        await store.settle([Settlement(job, "done") for job in claimed])
        if keep_done:
            assert (await prune_jobs(store.database, 0.0, limit=_CHUNK)).rows == _CHUNK


async def _turn_over(dsn: str, live: int, turnovers: int, *, keep_done: bool) -> tuple[list[dict[str, int]], float]:
    """Returns the table and index sizes in pages after each turnover, and the WAL bytes per job.

    Vacuum runs after a fixed number of jobs. Autovacuum is time-based, so it would make the sizes depend on the
    machine's throughput. The soak test checks the sizes under autovacuum.
    """
    fill(dsn, INSERT_OLD_JOBS, _BYTES, live)
    sizes: list[dict[str, int]] = []
    with connect(dsn) as connection:
        disable_autovacuum(connection)
        log = fetch_row(connection, "SELECT pg_current_wal_insert_lsn()")[0]
        async with Database(dsn, name="turnover", pool_size=1) as database:
            store = Store(database, locked_by="turnover", lease_s=600.0, keep_done=keep_done)
            for _ in range(turnovers):
                for _ in range(_VACUUMS_PER_TURNOVER):
                    await _replace(store, connection, live // _VACUUMS_PER_TURNOVER, keep_done=keep_done)
                    connection.execute("VACUUM (ANALYZE) outbox.job")
                sizes.append(dict(connection.execute(_SIZES.encode()).fetchall()))
        [wal] = fetch_row(connection, "SELECT pg_wal_lsn_diff(pg_current_wal_insert_lsn(), %s)", log)
    return sizes, float(wal) / (turnovers * live)


async def turn_over(dsn: str, live: int, turnovers: int) -> Figures:
    """Measures bloat and WAL while `live` rows are replaced repeatedly, then WAL if the settle deletes jobs."""
    sizes, wal = await _turn_over(dsn, live, turnovers, keep_done=True)
    print(f"\nTable and index pages after each of {turnovers} turnovers of {live:,} rows:")
    results, settled = {}, {}
    for name in sorted(sizes[0]):
        pages = [each[name] for each in sizes]
        print(f"  {name:16}{' '.join(f'{n:6}' for n in pages)}")
        # The first turnovers allocate space for two versions of each row. After that, the size should be stable.
        settled[name] = max(pages[: len(pages) // 2])
        results[f"turnover_{name}_growth"] = (pages[-1] + 1) / (settled[name] + 1)
    _, deleting = await _turn_over(dsn, live, max(1, turnovers // 5), keep_done=False)
    print(
        f"  WAL bytes per job: {wal:.0f} if retention deletes it, {deleting:.0f} if the settle deletes it,"
        f" ratio {deleting / wal:.2f}"
    )
    return {
        **results,
        "turnover_settled_pages": settled,
        "wal_bytes_kept": wal,
        "wal_bytes_deleted_at_settle": deleting,
        "wal_ratio": deleting / wal,
    }


async def measure(*, length: Length) -> Figures:
    """Prints a table for each part."""
    print(f"{platform.machine()}, {os.cpu_count()} cores, Python {platform.python_version()}")
    with Sandbox() as sandbox, Postgres(sandbox, tcp=True, options=OPTIONS) as postgres:
        # The turnovers disable autovacuum, so they use a separate database.
        results = await turn_over(await create_migrated_db(postgres, "turnover"), length(10_000, 50_000), length(5, 20))
        async with installation_on(sandbox, postgres, "cleaned") as installation:
            results |= await measure_retention(installation, length(30_000, 400_000), length(300, 1_000))
        for destinations in (10, 100):
            results |= measure_commands(installation.dsn, length(200_000, 2_000_000), destinations)
    return results
