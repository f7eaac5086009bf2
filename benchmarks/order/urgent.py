"""Measures how long new events wait behind a bulk import that contains the same entities.

The import has priority 3, each new event has priority 1, and one replica sends 20 jobs per second. The run fails if a
new event arrives before its entity's imported job, or does not arrive within a minute.
"""

import asyncio
import json
import random
import statistics
import sys
import time
from typing import Annotated

from benchmarks.catalog import Figures
from benchmarks.kit.installations import running_replica, temp_installation
from benchmarks.kit.jobs import DESTINATION, connect, fetch_row
from tests.support import oracle, sink
from tests.support.installation import Installation
from tests.support.waiting import eventually

_NEW_EVENTS = 40
_INSERT = b"""
INSERT INTO outbox.job (destination, topic, entity_key, priority, payload)
SELECT %(destination)s, 'order.changed', 'order-' || n, %(priority)s::smallint,
       json_build_array(n, %(priority)s::smallint)
  FROM generate_series(%(first)s::integer, %(last)s::integer) AS n
"""
# Only these jobs must arrive, because the run ends before the rest of the import is delivered.
_JOBS_OF_CHANGED_ENTITIES = """
SELECT array_agg(id) FROM outbox.job WHERE entity_key IN (SELECT entity_key FROM outbox.job WHERE payload->>1 = '1')
"""


async def _waits(installation: Installation, imported: int) -> tuple[list[float], list[oracle.Request]]:
    """Returns the latency of each new event in seconds, and all received requests."""
    requests: list[oracle.Request] = []
    arrived_s: dict[int, float] = {}

    def handle(connection: sink.Sink, head: bytes, request: bytes) -> None:
        entity, priority = json.loads(sink.split_request(request)[2])
        requests.append(oracle.Request(int(sink.header(head, b"relay-sequence")), entity, connection.at_s))
        if priority == 1:
            arrived_s.setdefault(entity, connection.at_s)
        connection.transport.write(sink.RESPONSE)

    inserted_s: dict[int, float] = {}
    rng = random.Random(1)
    async with (
        sink.listening(handle) as port,
        running_replica(installation, {DESTINATION: {"url": f"http://127.0.0.1:{port}/", "rate_per_s": 20}}),
    ):
        with connect(installation.dsn) as connection:
            connection.execute(_INSERT, {"destination": DESTINATION, "priority": 3, "first": 1, "last": imported})
            await asyncio.sleep(2)
            # Pick entities from the second half, which the import does not reach while the events are inserted.
            for entity in rng.sample(range(imported // 2, imported), _NEW_EVENTS):
                inserted_s[entity] = time.monotonic()
                connection.execute(
                    _INSERT, {"destination": DESTINATION, "priority": 1, "first": entity, "last": entity}
                )
                await asyncio.sleep(rng.uniform(0.1, 0.4))
        await eventually(lambda: inserted_s.keys() <= arrived_s.keys(), "the new events", every_s=0.1)
    return [arrived_s[entity] - at_s for entity, at_s in inserted_s.items()], requests


async def measure(*, imported: Annotated[int, "number of imported jobs, at least 1000"] = 1_000) -> Figures:
    """Prints the median and maximum latency of the new events."""
    if imported < 1_000:
        sys.exit("--imported must be at least 1000")
    async with temp_installation() as installation:
        waits_s, requests = await _waits(installation, imported)
        with connect(installation.dsn) as connection:
            errors = oracle.find_violations(requests, committed=fetch_row(connection, _JOBS_OF_CHANGED_ENTITIES)[0])
    median_s, longest_s = statistics.median(waits_s), max(waits_s)
    print(f"{_NEW_EVENTS} new events behind {imported:,} imported jobs: median {median_s:.2f} s, max {longest_s:.2f} s")
    return {"median_s": median_s, "longest_s": longest_s, "faults": errors}
