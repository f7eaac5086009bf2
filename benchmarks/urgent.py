"""How long fresh events wait behind an import, if their entities are among the imported ones.

The import has priority 3, and one replica sends 20 jobs a second. Each fresh event has priority 1. Exit code 1 if one
arrives before its entity's imported job, or later than 5 s after its INSERT.
"""

import argparse
import asyncio
import json
import random
import statistics
import sys
import time

from benchmarks.jobs import NAME
from benchmarks.rig import Rig
from relay.local.sandbox import Sandbox
from tests.support import sink
from tests.support.postgres import Postgres

_FRESH = 40
_LIMIT_S = 5.0
_PATIENCE_S = 60.0
_INSERT = b"""
INSERT INTO outbox.job (destination, topic, entity_key, priority, payload)
SELECT %(destination)s, 'order.changed', 'order-' || n, %(priority)s::smallint,
       json_build_array(n, %(priority)s::smallint)
  FROM generate_series(%(first)s::integer, %(last)s::integer) AS n
"""


async def _waits(rig: Rig, imported: int) -> tuple[list[float], int]:
    """Returns the seconds that each fresh event has waited, and how many have overtaken an imported job."""
    arrived_s: dict[tuple[int, ...], float] = {}

    def take(connection: sink.Sink, _head: bytes, request: bytes) -> None:
        arrived_s.setdefault(tuple(json.loads(sink.parts(request)[2])), connection.at_s)
        connection.transport.write(sink.ANSWER)

    inserted_s: dict[int, float] = {}
    rng = random.Random(1)
    async with sink.listening(take) as port:
        with rig.connect() as connection, rig.replica({NAME: {"url": f"http://127.0.0.1:{port}/", "rate_per_s": 20}}):
            connection.execute(_INSERT, {"destination": NAME, "priority": 3, "first": 1, "last": imported})
            await asyncio.sleep(2)
            # The import does not reach its second half while the fresh events are inserted.
            for entity in rng.sample(range(imported // 2, imported), _FRESH):
                inserted_s[entity] = time.monotonic()
                connection.execute(_INSERT, {"destination": NAME, "priority": 1, "first": entity, "last": entity})
                await asyncio.sleep(rng.uniform(0.1, 0.4))
            end_s = time.monotonic() + _PATIENCE_S
            while time.monotonic() < end_s and any((entity, 1) not in arrived_s for entity in inserted_s):
                await asyncio.sleep(0.1)
    waits_s = [arrived_s.get((entity, 1), end_s) - at_s for entity, at_s in inserted_s.items()]
    return waits_s, sum(arrived_s.get((each, 1), end_s) < arrived_s.get((each, 3), end_s) for each in inserted_s)


def main() -> int:
    """Measures and judges; the exit code."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--imported", type=int, default=1_000, help="1000 by default")
    arguments = parser.parse_args()
    if arguments.imported < 1_000:
        parser.error("--imported must be at least 1000")
    with Sandbox() as sandbox, Postgres(sandbox, tcp=True) as postgres:
        waits_s, out_of_order = asyncio.run(_waits(Rig(sandbox, postgres), arguments.imported))
    late = sum(each > _LIMIT_S for each in waits_s)
    print(
        f"{_FRESH} fresh events behind {arguments.imported:,} imported jobs: "
        f"median {statistics.median(waits_s):.2f} s, longest {max(waits_s):.2f} s, "
        f"{late} later than {_LIMIT_S:.0f} s, {out_of_order} out of order"
    )
    return 1 if late or out_of_order else 0


if __name__ == "__main__":
    sys.exit(main())
