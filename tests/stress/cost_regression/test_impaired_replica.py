"""The share of the first attempts that one of three replicas gets while only its own requests fail or are slow."""

import asyncio
import random
from collections import Counter
from collections.abc import AsyncIterator, Callable, Sequence

import pytest
from aiohttp import web

from relay.database.schema.migrate import migrate
from tests.support.databases import connected
from tests.support.environment import new_sandbox
from tests.support.installation import Installation
from tests.support.postgres import Postgres
from tests.support.queries import Connection, rows, until
from tests.support.receiver import Arrival, Receiver, Responder, accept, status
from tests.support.responders import never_respond
from tests.support.waiting import eventually

NAMES = ("one", "two", "three")
PER_S, WARM_UP_JOBS, JOBS = 20, 100, 300
# With commits this slow, a rate of PER_S keeps the idle flag cleared, so producers send no NOTIFY.
SLOW_COMMITS = {"commit_delay": "25000", "commit_siblings": "0"}
INSERT = "INSERT INTO outbox.job (topic, destination, payload) VALUES ('t', %s, '{}') RETURNING id"
KNOW_EACH_OTHER = "SELECT count(joined_at) = 3 AND min(seen_at) >= max(joined_at) FROM outbox.replica"
RAISED = "SELECT pg_sequence_last_value('outbox.idle') > 0"


async def slow(arrival: Arrival) -> web.StreamResponse:
    await asyncio.sleep(2)
    return await accept(arrival)


@pytest.fixture(params=[True, False], ids=["notify", "poll"])
async def notifies(request: pytest.FixtureRequest, installation: Installation) -> AsyncIterator[bool]:
    """Whether producers send NOTIFY. For False, the installation is moved to a server with slow commits."""
    if request.param:
        yield True
        return
    with new_sandbox() as sandbox, Postgres(sandbox, options=SLOW_COMMITS, tcp=True) as postgres:
        installation.dsn = postgres.create_database("slow")
        await migrate(installation.dsn)
        yield False
        await installation.kill_all()


async def produce(connection: Connection, destinations: Sequence[str], jobs: int, rng: random.Random) -> set[int]:
    """Commits jobs at random times, and returns their ids."""
    loop, ids = asyncio.get_running_loop(), set[int]()
    for at_s in sorted(loop.time() + rng.uniform(0, jobs / PER_S) for _ in range(jobs)):
        await asyncio.sleep(at_s - loop.time())
        ids.update(id_ for (id_,) in await (await connection.execute(INSERT, [rng.choice(destinations)])).fetchall())
    return ids


async def first_attempts(receiver: Receiver, ids: set[int]) -> Counter[str]:
    """Waits for these jobs to arrive, and returns the number of first attempts per request path."""
    await eventually(lambda: ids <= {each.sequence for each in receiver.arrivals})
    paths = {each.sequence: each.path for each in reversed(receiver.arrivals)}
    return Counter(paths[id_] for id_ in ids)


# With 100 destinations, each one gets too few jobs to open its circuit breaker.
@pytest.mark.long
@pytest.mark.parametrize(
    ("impairment", "count"), [(status(401), 100), (never_respond, 1), (slow, 1)], ids=["stale", "hangs", "slow"]
)
async def test_an_impaired_replica_gets_at_most_half_of_the_first_attempts(
    installation: Installation, impairment: Responder, count: int, report: Callable, *, notifies: bool
) -> None:
    destinations, rng = [f"shop{number}" for number in range(count)], random.Random(1)
    installation.base_settings = {}
    async with Receiver(cancels=True) as receiver, connected(installation.dsn) as connection:
        for name in NAMES:
            # With the default slots, a replica whose requests hang would fill up, which alone would limit its share.
            settings = {"url": receiver.url(f"/{name}"), "max_in_flight": 512 if impairment is never_respond else 64}
            installation.configure_one(name, dict.fromkeys(destinations, settings))
            await installation.start(name)
        await until(connection, KNOW_EACH_OTHER)
        warm_up = await first_attempts(receiver, await produce(connection, destinations, WARM_UP_JOBS, rng))
        [(busiest, _)] = warm_up.most_common(1)
        receiver.responder = lambda arrival: (impairment if arrival.path == busiest else accept)(arrival)
        ids = await produce(connection, destinations, JOBS, rng)
        assert await rows(connection, RAISED) == [(notifies,)]
        share = (await first_attempts(receiver, ids))[busiest] / JOBS
        await installation.kill_all()
    report({"share": share})
    assert share <= 0.5
