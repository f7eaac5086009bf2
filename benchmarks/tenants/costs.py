"""Measures what many endpoints add to the cost of an INSERT, startup, `relay status`, a scrape and an idle replica."""

import asyncio
import json
import os
import time
from functools import partial
from itertools import count, cycle

import httpx
import psycopg

from benchmarks.kit import cpu
from benchmarks.kit.comparison import Comparison, compare_pairs, run_alternating
from benchmarks.kit.jobs import PAYLOAD
from benchmarks.produce import insert
from benchmarks.tenants.database import QUIET, Tenants, routing_fields
from benchmarks.tenants.plan import Plan
from tests.support.queries import value
from tests.support.waiting import eventually

_INSERT = "INSERT INTO outbox.job (tenant, topic, entity_key, payload) VALUES (%s, %s, %s, %s)"
_INSERT_BY_TOPIC = "INSERT INTO outbox.job (topic, entity_key, payload) VALUES (%s, %s, %s)"
_ROWS_PER_ROUND, _INSERT_ROUNDS, _SCRAPES = 12, 60, 15
_ROUTED = """
SELECT json_object_agg(kind, jobs)
  FROM (SELECT CASE WHEN destination ^@ 'ep.' THEN 'endpoint' ELSE coalesce(destination, status) END, count(*)
          FROM outbox.job WHERE entity_key ^@ 'inserted-' GROUP BY 1) AS k (kind, jobs)
"""
_STATEMENTS = """
SELECT coalesce(sum(calls), 0)::bigint
  FROM pg_stat_statements
 WHERE dbid = (SELECT oid FROM pg_database WHERE datname = current_catalog) AND query !~ 'pg_stat_statements'
"""
_SAMPLED = b"relay_table_dead_rows"
# A replica polls quickly for a while after its last job.
_FAST_POLL_S = 5.0


async def inserts(_plan: Plan, case: Tenants, _baseline: Tenants) -> list[Comparison]:
    """Compares the backend CPU time of a single-row INSERT for a tenant with one for a configured destination."""
    cost = await asyncio.to_thread(_insert_cost, case)
    rows = (1 + _INSERT_ROUNDS) * _ROWS_PER_ROUND
    # Check the routing, because a routing error does not fail the INSERT and would just look cheap.
    routed = await value(case.connection, _ROUTED)
    assert routed == {"endpoint": rows, QUIET: rows}, json.dumps(routed)
    return [Comparison("insert", "µs", cost.us, cost.other_us, cost.ratio)]


def _insert_cost(side: Tenants) -> insert.Cost:
    entities = (f"inserted-{number}" for number in count())
    tenants = cycle([routing_fields(f"solo-{number}") for number in range(side.population.solos)])
    with psycopg.connect(side.installation.dsn, autocommit=True) as connection:
        connection.execute(
            "SET synchronous_commit = off; SET pg_stat_statements.track = none; SET ROLE outbox_producer"
        )
        backend = connection.info.backend_pid
        # Pin this thread (PID 0) and the backend to one core, because the cost of waking another core varies.
        cores = os.sched_getaffinity(0)
        for pid in (0, backend):
            os.sched_setaffinity(pid, {max(cores)})

        def run_round(*, for_tenant: bool) -> float:
            targets = [next(tenants) if for_tenant else routing_fields(QUIET) for _ in range(_ROWS_PER_ROUND)]
            rows = [(each["tenant"], each["topic"], next(entities), PAYLOAD) for each in targets]
            before_s = cpu.process_cpu_s(backend)
            for row in rows:
                connection.execute(*((_INSERT, row) if for_tenant else (_INSERT_BY_TOPIC, row[1:])), prepare=True)
            return 1e6 * (cpu.process_cpu_s(backend) - before_s) / len(rows)

        try:
            pair = (partial(run_round, for_tenant=True), partial(run_round, for_tenant=False))
            return insert.compare_alternating({"insert": pair}, _INSERT_ROUNDS)["insert"]
        finally:
            os.sched_setaffinity(0, cores)


async def starts(plan: Plan, case: Tenants, baseline: Tenants) -> list[Comparison]:
    """Compares the time from process start to the first delivery to an endpoint."""

    async def start_s(side: Tenants, _round_index: int) -> float:
        await side.stop()
        began_s = time.monotonic()
        await side.start()
        return time.monotonic() - began_s

    return [compare_pairs("start", "s", await run_alternating(case, baseline, plan.process_rounds, start_s))]


async def statuses(plan: Plan, case: Tenants, baseline: Tenants) -> list[Comparison]:
    """Compares the duration of `relay status`."""

    async def status_s(side: Tenants, _round_index: int) -> float:
        began_s = time.monotonic()
        await side.installation.succeed("status")
        return time.monotonic() - began_s

    return [compare_pairs("status", "s", await run_alternating(case, baseline, plan.process_rounds, status_s))]


async def scrapes(_plan: Plan, case: Tenants, baseline: Tenants) -> list[Comparison]:
    """Compares the duration of a `/metrics` scrape, after the replica has sampled its gauges."""
    async with httpx.AsyncClient(trust_env=False, timeout=60) as client:

        async def scraped(side: Tenants) -> bytes:
            return (await client.get(f"http://127.0.0.1:{side.port}/metrics")).raise_for_status().content

        async def is_sampled(side: Tenants) -> bool:
            return _SAMPLED in await scraped(side)

        async def scrape_ms(side: Tenants, _round_index: int) -> float:
            began_s = time.monotonic()
            await scraped(side)
            return 1000 * (time.monotonic() - began_s)

        for side in (case, baseline):
            await side.start()
            await eventually(partial(is_sampled, side), every_s=0.1)
        return [compare_pairs("scrape", "ms", await run_alternating(case, baseline, _SCRAPES, scrape_ms))]


async def idle(plan: Plan, case: Tenants, baseline: Tenants) -> list[Comparison]:
    """Compares the statements per minute of idle replicas, including the probes of failing endpoints."""

    async def per_minute(side: Tenants) -> float:
        await asyncio.sleep(_FAST_POLL_S)
        before, began_s = await value(side.connection, _STATEMENTS), time.monotonic()
        await asyncio.sleep(plan.idle_s)
        return 60 * (await value(side.connection, _STATEMENTS) - before) / (time.monotonic() - began_s)

    for side in (case, baseline):
        await side.connection.execute("CREATE EXTENSION IF NOT EXISTS pg_stat_statements")
    ours, other = await asyncio.gather(per_minute(case), per_minute(baseline))
    return [compare_pairs("idle_statements", "/min", [(ours, other)])]
