"""`make replay`: delivered jobs are sent again, and to a new destination, while producers go on. Real processes.

Several times, a quiet period is followed by a replay. Live jobs are inserted all the time, for other entities and for
the replayed ones; some of their transactions begin before a replay and are committed during it. In the last replay a
replica is killed. Then a new destination is backfilled, again with transactions that begin before.

- `replayed`: delivered jobs that were sent again
- `backfilled`: past jobs that the new destination got
- `missing`: jobs that a replay or the new destination should have got and did not, and live jobs that never arrived
- `doubled`: attempts that arrived more than once. A job whose replica was killed arrives again as its next attempt
- `inversions`: replayed jobs that arrived after a later one of their entity, or after a live job that passed between;
  and entities whose events the new destination got in another order than the old one
- `live_p99_ratio`: the 99th percentile of the time from a live job's commit to its arrival, during a replay, divided by
  that in the quiet period before it; the median of all replays
- `kills`, `late_commits`: how many there were
"""

import argparse
import asyncio
import json
import signal
import statistics
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path

from aiohttp import web
from psycopg import AsyncConnection, IsolationLevel

from relay.database.connection.pool import Database
from relay.database.schema.migrate import migrate
from relay.local.sandbox import Sandbox
from relay.operator.jobs.selection import Selection
from relay.operator.replay.replays import Replays
from tests.stress.fleet.figures import inversions as first_inversions
from tests.stress.replay.figures import doubled, inversions
from tests.support.installation import Installation
from tests.support.percentile import p99
from tests.support.postgres import Postgres
from tests.support.receiver import Arrival, Receiver, accept
from tests.support.table import rows, until

# The receiver takes this long, so that the latency of live jobs consists of more than scheduling on a busy machine.
ANSWER_S = 0.02
ENTITIES, JOBS = 40, 400
RATE_PER_S = 200
LIVE_PER_S = 50
PERIOD_S = 2.0
LEASE_S, DEADLINE_S = 7.5, 2.0
HISTORY = """
INSERT INTO outbox.job (topic, entity_key, payload)
SELECT 'history', 'entity-' || n %% %s, '{}' FROM generate_series(1, %s) n
"""
LIVE = "SELECT outbox.enqueue_ordered('live', %s, '{}')"
ALL_DONE = "SELECT every(status = 'done') FROM outbox.job"
# While the producer runs, there is always a new job that is not done.
ENTITIES_DONE = "SELECT every(status = 'done') FROM outbox.job WHERE entity_key LIKE 'entity-%%'"
# The events of each entity, in the order in which the two destinations get them.
ORDERS = """
SELECT e.entity_key, array_agg(e.idempotency_key ORDER BY e.id) FILTER (WHERE e.destination = 'shop'),
       array_agg(e.idempotency_key ORDER BY e.id) FILTER (WHERE e.destination = 'archive')
  FROM outbox.job e
 GROUP BY e.entity_key
"""
ENDED = "SELECT every(ended_at IS NOT NULL) FROM outbox.replay"


async def answer(arrival: Arrival) -> web.StreamResponse:
    """Accepts each job after a while."""
    await asyncio.sleep(ANSWER_S)
    return await accept(arrival)


class Producer:
    """Inserts live jobs for entities that no replay touches, until it is stopped."""

    def __init__(self, dsn: str) -> None:
        self._dsn = dsn
        self._stopped = asyncio.Event()
        #: When the job of each entity was committed, on the monotonic clock.
        self.committed_s: dict[str, float] = {}

    async def run(self) -> None:
        """Inserts until `stop`."""
        async with await AsyncConnection.connect(self._dsn, autocommit=True) as connection:
            while not self._stopped.is_set():
                entity_key = f"live-{len(self.committed_s)}"
                await connection.execute(LIVE, [entity_key])
                self.committed_s[entity_key] = time.monotonic()
                await asyncio.sleep(1 / LIVE_PER_S)

    def stop(self) -> None:
        """Ends `run` after the current job."""
        self._stopped.set()


async def replay(dsn: str, during: Callable[[], Awaitable[object]]) -> tuple[float, float]:
    """Replays the history, with live jobs for the same entities. Returns when it began and ended.

    The transaction of some of these jobs is open when the replay begins, and is committed in the middle of it.
    """
    selection = Selection(destination="shop", topic="history")
    async with (
        await AsyncConnection.connect(dsn) as late,
        await AsyncConnection.connect(dsn, autocommit=True) as connection,
        Database(dsn, name="operator") as database,
    ):
        for number in range(0, ENTITIES, 2):
            await late.execute(LIVE, [f"entity-{number}"])
        replays = Replays(database, actor="make replay", configured=["shop"])
        plan = await replays.plan(selection)
        began_s = time.monotonic()
        await replays.start(plan, selection, rate_per_s=RATE_PER_S, why=None)
        await until(connection, "SELECT count(*) > %s FROM outbox.job WHERE redrive AND status = 'done'", JOBS // 4)
        await late.commit()
        for number in range(ENTITIES):
            await connection.execute(LIVE, [f"entity-{number}"])
        await during()
        await until(connection, ENDED)
        await until(connection, ENTITIES_DONE)
        await connection.execute("UPDATE outbox.job SET redrive = false")
        return began_s, time.monotonic()


async def backfill(installation: Installation, dsn: str) -> int:
    """Gives the destination `archive` the past of `shop`; returns the number of past jobs."""
    async with await AsyncConnection.connect(dsn) as late:
        # A serializable transaction does not see the registration, even if it inserts after it.
        await late.set_isolation_level(IsolationLevel.SERIALIZABLE)
        await late.execute(LIVE, ["entity-0"])
        command = asyncio.create_task(
            installation.command("backfill", "archive", "--from", "shop", "--why", "make replay", "--json")
        )
        await asyncio.sleep(PERIOD_S)
        for number in range(1, ENTITIES, 2):
            await late.execute(LIVE, [f"entity-{number}"])
        await late.commit()
        done = await command
    assert done.code == 0, done.error
    return int(json.loads(done.output)["copied"])


async def run(sandbox: Sandbox, postgres: Postgres, folder: Path, *, rounds: int) -> dict[str, float]:
    """One run; its figures."""
    dsn = postgres.create_database("replay")
    await migrate(dsn)
    async with Receiver(answer) as receiver, await AsyncConnection.connect(dsn, autocommit=True) as connection:
        installation = Installation(sandbox, folder, dsn, fresh=True)

        def configure(*names: str) -> None:
            installation.configure(
                {name: {"url": receiver.url(f"/{name}"), "topics": ["*"]} for name in names},
                replica={"lease_s": LEASE_S, "drain_s": 7.2, "termination_grace_s": 18},
                defaults={"deadline_s": DEADLINE_S, "connect_timeout_s": 1},
            )

        configure("shop")
        assert (await installation.command("sync")).code == 0
        doomed, _ = await installation.start_two()

        async def kill() -> None:
            doomed.signal(signal.SIGKILL)
            await installation.start("three")

        await connection.execute(HISTORY, (ENTITIES, JOBS))
        await until(connection, ALL_DONE)
        producer = Producer(dsn)
        producing = asyncio.create_task(producer.run())
        quiet, replayed = [], []
        for number in range(rounds):
            began_s = time.monotonic()
            await asyncio.sleep(PERIOD_S)
            quiet.append((began_s, time.monotonic()))
            # The last one is not measured: what the killed replica had in flight waits for its lease.
            replayed.append(await replay(dsn, kill if number == rounds - 1 else nothing))
        configure("shop", "archive")
        backfilled = await backfill(installation, dsn)
        producer.stop()
        await producing
        await until(connection, ALL_DONE)
        orders = await rows(connection, ORDERS)
        await installation.close()
        found = figures(receiver.answered, producer.committed_s, quiet, replayed)
        new = [each for each in receiver.answered if each.path == "/archive"]
        found["backfilled"] = backfilled
        found["missing"] += len({key for _, shop, _ in orders for key in shop} - {each.key for each in new})
        found["doubled"] += len(new) - len({each.key for each in new})
        found["inversions"] += sum(shop != archive for _, shop, archive in orders) + first_inversions(new)
        return found


async def nothing() -> None:
    """Lets a replay run."""


def figures(
    arrivals: Sequence[Arrival],
    committed_s: Mapping[str, float],
    quiet: Sequence[tuple[float, float]],
    replayed: Sequence[tuple[float, float]],
) -> dict[str, float]:
    """The figures of the last line."""
    took_s = {
        entity_key: (each.ended or 0) - committed_s[entity_key]
        for each in reversed(arrivals)
        if (entity_key := each.headers["Relay-Entity-Key"]) in committed_s
    }

    def live_p99(period: tuple[float, float]) -> float:
        return p99([took_s[job] for job, at in committed_s.items() if period[0] <= at < period[1] and job in took_s])

    rounds = [[each for each in arrivals if began_s <= each.started < ended_s] for began_s, ended_s in replayed]
    again = [{each.sequence for each in some if "Relay-Redrive" in each.headers} for some in rounds]
    ratios = [live_p99(during) / live_p99(before) for before, during in zip(quiet[:-1], replayed[:-1], strict=True)]
    return {
        "replayed": sum(map(len, again)),
        "backfilled": 0,
        "missing": sum(JOBS - len(jobs) for jobs in again) + len(committed_s.keys() - took_s.keys()),
        "doubled": sum(map(doubled, rounds)),
        "inversions": sum(map(inversions, rounds)),
        "live_p99_ratio": round(statistics.median(ratios), 3),
        "kills": 1,
        "late_commits": (len(replayed) + 1) * ENTITIES // 2,
    }


def main() -> int:
    """Prints the figures; the exit code is 1 if one of them is out of its bounds."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quick", action="store_true", help="three replays instead of twelve")
    parser.add_argument("--json", action="store_true", help="the figures as one JSON object on the last line")
    arguments = parser.parse_args()
    with (
        Sandbox() as sandbox,
        Postgres(sandbox, tcp=True, options={"fsync": "off"}) as postgres,
        tempfile.TemporaryDirectory() as folder,
    ):
        found = asyncio.run(run(sandbox, postgres, Path(folder), rounds=3 if arguments.quick else 12))
    print(json.dumps(found) if arguments.json else "\n".join(f"{name:16} {value}" for name, value in found.items()))
    return 0 if not (found["missing"] or found["doubled"] or found["inversions"]) else 1


if __name__ == "__main__":
    sys.exit(main())
