"""Measures what the relay gains from using undocumented APIs of its libraries.

The compared variants run in alternating rounds, and the result is the median. Only this process's CPU time is measured.
"""

import asyncio
import contextlib
import logging
import socket
import statistics
import time
from collections.abc import Awaitable, Callable
from typing import Any

import psycopg
import uvloop
from psycopg.rows import namedtuple_row
from starlette.applications import Starlette

from benchmarks.catalog import Figures
from benchmarks.kit.side_runner import OPTIONS, instrumented_postgres
from relay.database.connection.errors import UNAVAILABLE_ERRORS
from relay.database.connection.pipeline import PipelineExecutor
from relay.database.connection.pool import Database
from relay.local.sandbox import Sandbox
from relay.web.server import serve, serve_portal

ROUNDS, ROUND_TRIPS = 9, 200
CLIENTS, LIMIT = 300, 100
OUTAGE_S = 30
SELECT = b"SELECT n AS id, %(topic)s::text AS topic FROM generate_series(1, %(rows)s::int) AS n"
PARAMETERS = {"topic": "order.paid", "rows": 10}
WORK = {
    "one statement": [(SELECT, PARAMETERS)],
    "a transaction of two": [(b"BEGIN", {}), (SELECT, PARAMETERS), (SELECT, PARAMETERS), (b"COMMIT", {})],
}

Statements = list[tuple[bytes, dict[str, Any]]]


async def cpu_us(run: Callable[[Statements], Awaitable[object]], statements: Statements) -> float:
    began_s = time.process_time()
    for _ in range(ROUND_TRIPS):
        await run(statements)
    return (time.process_time() - began_s) / ROUND_TRIPS * 1e6


async def round_trips(dsn: str) -> dict[str, dict[str, float]]:
    found = {}
    connect = psycopg.AsyncConnection.connect
    async with (
        await connect(dsn, autocommit=True, prepare_threshold=None) as ours,
        await connect(dsn, autocommit=True, prepare_threshold=0, row_factory=namedtuple_row) as theirs,
    ):

        async def with_cursors(statements: Statements) -> object:
            async with theirs.pipeline() if len(statements) > 1 else contextlib.nullcontext():
                cursors = [await theirs.execute(*each, binary=True) for each in statements]
            return [await each.fetchall() for each in cursors if each.rownumber is not None]

        sides = {"Exchange": PipelineExecutor(ours, prepare=True).run, "cursors": with_cursors}
        for name, statements in WORK.items():
            rounds = [[await cpu_us(run, statements) for run in sides.values()] for _ in range(ROUNDS)]
            found[name] = dict(zip(sides, map(statistics.median, zip(*rounds, strict=True)), strict=True))
            print(f"{name}:", ", ".join(f"{side} {us:.0f} µs" for side, us in found[name].items()))
    return found


async def silent_clients() -> dict[str, int]:
    found = {}
    servers = {
        "uvicorn": serve([], host="127.0.0.1", port=0),
        "the portal": serve_portal(Starlette(), host="127.0.0.1", port=0, connections=LIMIT, request_s=60),
    }
    for name, server in servers.items():
        async with server as port:
            clients = [await asyncio.open_connection("127.0.0.1", port) for _ in range(CLIENTS)]
            await asyncio.sleep(2)
            kept = found[name] = sum(not (reader.at_eof() or reader.exception()) for reader, _ in clients)
            print(f"{name} keeps {kept} of {CLIENTS} idle connections open")
            for _, writer in clients:
                writer.close()
    return found


async def outage() -> int:
    warnings: list[logging.LogRecord] = []
    logging.getLogger("psycopg.pool").filters.insert(0, warnings.append)
    with socket.socket() as refusing, contextlib.suppress(TimeoutError):
        refusing.bind(("127.0.0.1", 0))
        dsn = f"host=127.0.0.1 port={refusing.getsockname()[1]}"
        async with Database(dsn, name="absent") as pool, asyncio.timeout(OUTAGE_S):
            while True:
                with contextlib.suppress(*UNAVAILABLE_ERRORS):
                    await pool.transact(("now", {}))
    print(f"psycopg_pool logs {len(warnings)} warnings during a {OUTAGE_S} s outage")
    return len(warnings)


def measure() -> Figures:
    with Sandbox() as sandbox, instrumented_postgres(sandbox, options=OPTIONS) as postgres:
        cpu = uvloop.run(round_trips(postgres.dsn("postgres")))
    return {"cpu_us": cpu, "silent_clients": uvloop.run(silent_clients()), "warnings": uvloop.run(outage())}
