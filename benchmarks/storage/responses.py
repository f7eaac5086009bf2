"""Measures the cost per job of `store_responses`: WAL, disk space, statements and the CPU time of redaction.

The benchmark claims and settles full batches itself, so the counts do not depend on the machine's load. WAL covers
delivery and deletion, without full-page writes or vacuum. Responses are random hexadecimal text, which PostgreSQL does
not compress.
"""

import asyncio
import random
import time
from dataclasses import replace
from typing import Annotated

from benchmarks.catalog import Figures
from benchmarks.kit.jobs import DESTINATION, fetch_row
from benchmarks.kit.side_runner import OPTIONS, MajorOption, SideRunner, instrumented_postgres
from benchmarks.kit.sides import RELAY, SLOTS
from relay.database.connection.pool import Database
from relay.local.sandbox import Sandbox
from relay.maintenance.deletion import prune_jobs
from relay.model.claim import ClaimRange
from relay.model.delivery import Response
from relay.rules.outcomes.response_body import sanitize_body
from tests.support.engine.jobs import LEASE_S, PAYLOAD_BUDGET, done
from tests.support.engine.store import Store

_OPTIONS = {**OPTIONS, "fsync": "off", "autovacuum": "off", "full_page_writes": "off"}
_SIZE = "SELECT pg_total_relation_size('outbox.response')"
_REDACTIONS = 1_000


async def _costs(runner: SideRunner, batches: int, body: bytes | None) -> dict[str, float]:
    jobs = batches * SLOTS
    runner.insert(jobs, 500)
    with runner.connect() as watcher:
        watcher.execute("ANALYZE outbox.job")
        async with Database(runner.dsn, name="responses", pool_size=1) as database:
            store = Store(database, locked_by="responses", lease_s=LEASE_S)
            [empty], before = fetch_row(watcher, _SIZE), runner.used(watcher)
            for _ in range(batches):
                claimed = await store.claim([ClaimRange(DESTINATION, 1, SLOTS, SLOTS)], payload_bytes=PAYLOAD_BUDGET)
                await store.settle([replace(done(job), response=body) for job in claimed.jobs])
            delivery, [full] = runner.used(watcher).since(before), fetch_row(watcher, _SIZE)
            assert fetch_row(watcher, "SELECT count(*) FROM outbox.response") == (0 if body is None else jobs,)
            assert (await prune_jobs(database, 0.0, limit=jobs)).rows == jobs
            total = runner.used(watcher).since(before)
    return {
        "WAL bytes": total.wal_bytes / jobs,
        "disk bytes": (full - empty) / jobs,
        "buffers": total.buffers / jobs,
        "statements per batch": delivery.statements / batches,
        "redaction µs": 0.0 if body is None else _redaction_us(body),
    }


def _redaction_us(body: bytes) -> float:
    response, credentials = Response(200, {}, body), [random.Random(1).randbytes(20).hex()]
    began_s = time.process_time()
    for _ in range(_REDACTIONS):
        sanitize_body(response, credentials)
    return (time.process_time() - began_s) / _REDACTIONS * 1e6


def measure(
    *, postgres: MajorOption = "embedded", batches: Annotated[int, "batches per response size"] = 50
) -> Figures:
    """Prints one line per response size."""
    results: Figures = {}
    with Sandbox() as sandbox, instrumented_postgres(sandbox, major=postgres, options=_OPTIONS) as server:
        for size in (None, 0, 200, 4096):
            name = "off" if size is None else f"{size} bytes"
            body = None if size is None else random.Random(0).randbytes(size // 2).hex().encode()
            costs = asyncio.run(_costs(SideRunner(sandbox, server, RELAY), batches, body))
            results[name] = round(costs["WAL bytes"])
            print(f"{name:12}{', '.join(f'{value:.1f} {unit}' for unit, value in costs.items())}", flush=True)
    return results
