"""The relay beside graphile-worker, with a database that is away and commits slowly, and a receiver that takes time.

    python -m tests.bench.ordinary

The jobs are ordered. A proxy adds the distance, and `commit_delay` the time of a commit. The last line is JSON.
"""

import asyncio
import json
from dataclasses import replace

from relay.local.sandbox import Sandbox
from tests.bench import hot, race
from tests.bench.measure import Bench
from tests.bench.rig import receiver
from tests.bench.running import running
from tests.bench.sides import LEFT_OUT, PEERS, RELAY, Side
from tests.bench.stage import OPTIONS, watched
from tests.conftest import new_sandbox
from tests.support.distance import distant
from tests.support.postgres import Postgres

COMMIT_MS, ANSWER_MS = 4, 10
#: The jobs of a turn, by the round trip to the database in ms.
JOBS = {2: 10_000, 30: 3_000}
_TURNS = 3
_HOT_S = 5


def compared(peer: Side, round_trip_ms: int) -> dict[str, object]:
    """Prints and returns the jobs a second of both, for many entities and for one busy entity."""
    print(f"\n\nthe database is {round_trip_ms} ms away, commits take {COMMIT_MS} ms and answers {ANSWER_MS} ms")
    slow = OPTIONS | {"commit_delay": str(1000 * COMMIT_MS), "commit_siblings": "0"}
    # The data is in memory if there is room, so that the disk adds nothing to a commit.
    with (
        new_sandbox() as sandbox,
        watched(sandbox, options=slow) as postgres,
        distant(sandbox, postgres.port, round_trip_ms) as port,
    ):
        ours, theirs = (replace(side, lanes="each", port=port) for side in (RELAY, peer))
        with receiver(ANSWER_MS) as url:
            many = race.race(Bench(sandbox, postgres, url), theirs, JOBS[round_trip_ms], _TURNS, ours)
        busy = [asyncio.run(_busy(sandbox, postgres, side)) for side in (ours, theirs)]
    hot.table(busy)
    return {"per_s": many.per_s, "ratios": many.ratios, "hot_per_s": [each.per_s for each in busy]}


async def _busy(sandbox: Sandbox, postgres: Postgres, side: Side) -> hot.Hot:
    async with running(sandbox, postgres, side, answer_s=ANSWER_MS / 1000) as started:
        return await hot.hot(started, _HOT_S)


def main() -> None:
    """Measures at each distance."""
    if LEFT_OUT:
        raise SystemExit(f"nothing can be compared {LEFT_OUT}")
    [peer] = (each for each in PEERS if each.name == "graphile-worker")
    print(json.dumps({round_trip_ms: compared(peer, round_trip_ms) for round_trip_ms in JOBS}))


if __name__ == "__main__":
    main()
