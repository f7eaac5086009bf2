"""Runs concurrent replicas with random outcomes and expired leases, then checks a log of every status change."""

import asyncio
import math
import random
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass, replace

import psycopg
import pytest

from relay.database.connection.errors import CONFLICT_ERRORS
from relay.model.delivery import Job, Settlement
from tests.support import oracle
from tests.support.cases import long_except
from tests.support.engine.jobs import Jobs, claim, dead, done, reclaim, release, retry, settled_ids, webhook
from tests.support.engine.store import Store
from tests.support.queries import Connection, rows
from tests.support.waiting import eventually

pytestmark = pytest.mark.slow

LANES = 7
COUNT = 500
FINAL = {"done", "dead"}

# The trigger writes the log in the transaction of each change, so the entries of a lane are in commit order.
LOG = """
CREATE UNLOGGED TABLE public.change (
    place bigint GENERATED ALWAYS AS IDENTITY, id bigint, entity_key text, old text, new text);
CREATE FUNCTION public.note() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
BEGIN
    INSERT INTO public.change (id, entity_key, old, new) VALUES (NEW.id, NEW.entity_key, OLD.status, NEW.status);
    RETURN NULL;
END $$;
CREATE TRIGGER note AFTER UPDATE ON outbox.job FOR EACH ROW
    WHEN (OLD.status <> NEW.status) EXECUTE FUNCTION public.note();
"""


@pytest.fixture
async def log(connection: Connection) -> AsyncIterator[None]:
    """Logs every status change of a job to the table `public.change`."""
    await connection.execute(LOG.encode())
    yield
    await connection.execute("DROP TRIGGER note ON outbox.job")
    await connection.execute("DROP FUNCTION public.note; DROP TABLE public.change")


@dataclass
class Run:
    """The state that the workers of one run share."""

    jobs: Jobs
    rng: random.Random
    produced: bool = False
    late: int = 0

    async def over(self) -> bool:
        """Returns whether every job is done or dead."""
        return self.produced and not await self.jobs.value(
            "SELECT count(*) FROM outbox.job WHERE status NOT IN ('done', 'dead')"
        )

    async def produce(self, connection: Connection, count: int) -> None:
        """Inserts jobs in random lanes, several in each transaction, and rolls some transactions back."""
        while count > 0:
            async with connection.transaction() as transaction:
                for _ in range(self.rng.randint(1, 6)):
                    lane = self.rng.choice([None, *(f"e{n}" for n in range(LANES))])
                    await connection.execute(
                        "INSERT INTO outbox.job (destination, topic, entity_key, payload, priority)"
                        " VALUES ('a', 't', %s, '{}', %s)",
                        [lane, self.rng.randint(0, 3)],
                    )
                    count -= 1
                if self.rng.random() < 0.1:
                    raise psycopg.Rollback(transaction)

    async def work(self, store: Store) -> None:
        """Claims and settles jobs until every job is done or dead."""
        running: list[Job] = []
        while running or not await self.over():
            try:
                free, width = self.rng.randint(1, 12), self.rng.randint(1, 20)
                running += await claim(store, free=free, width=width)
            except CONFLICT_ERRORS:
                continue
            batch = [self.outcome(job) for job in running]
            forgotten = [s for s in batch if self.rng.random() < 0.05]
            for settlement in forgotten:
                await self.expire(settlement.job)
                if self.rng.random() < 0.5:
                    await self.taken_back(settlement.job)
            running = await self.settle(store, [s for s in batch if s not in forgotten])
            settled = await store.settle([replace(s, chain=False) for s in forgotten])
            self.late += len(forgotten) - len(settled_ids(settled))

    def outcome(self, job: Job) -> Settlement:
        """Returns a random outcome."""
        chance = self.rng.random()
        if chance < 0.15:
            return retry(job, 0.0, chain=True)
        if chance < 0.25:
            return dead(job, blocks=False, chain=self.rng.random() < 0.5)
        if chance < 0.35:
            return release(job)
        return done(job, chain=chance < 0.7)

    async def settle(self, store: Store, batch: list[Settlement]) -> list[Job]:
        """Settles a batch and returns the chained jobs. After a conflict, retries without chaining."""
        try:
            return (await store.settle(batch)).started
        except CONFLICT_ERRORS:
            return await self.settle(store, [replace(s, chain=False) for s in batch])

    async def expire(self, job: Job) -> None:
        """Makes the job's lease expire."""
        await self.jobs.connection.execute(
            "UPDATE outbox.job SET locked_until = now() - interval '1 s'"
            " WHERE id = %s AND claims = %s AND status = 'running'",
            [job.id, job.claims],
        )

    async def taken_back(self, job: Job) -> None:
        """Waits until the job has been reclaimed, so that this claim's outcome will arrive too late."""
        ended = "SELECT count(*) = 0 FROM outbox.job WHERE id = %s AND claims = %s AND status = 'running'"
        await eventually(lambda: self.jobs.value(ended, job.id, job.claims), every_s=0)

    async def sweep(self, store: Store) -> None:
        """Reclaims jobs with an expired lease."""
        while not await self.over():
            await reclaim(store, webhook(max_attempts=1000))


Change = tuple[int, str | None, str, str]


def attempts(changes: list[Change]) -> list[oracle.Request]:
    """Converts each period in which a job was running into a request, using log positions as timestamps."""
    found: list[oracle.Request] = []
    latest: dict[int, int] = {}
    for place, (id_, entity_key, old, new) in enumerate(changes):
        if old == "running":
            index = latest.pop(id_)
            found[index] = replace(found[index], ended_s=place)
        if new == "running":
            latest[id_] = len(found)
            found.append(oracle.Request(id_, entity_key, began_s=place, ended_s=math.inf))
    return found


@pytest.mark.usefixtures("log")
@pytest.mark.parametrize(
    ("role", "producers"),
    [
        ("plain", 1),
        ("repeatable_read", 3),
        pytest.param("plain", 3, marks=pytest.mark.long),
        pytest.param("repeatable_read", 1, marks=pytest.mark.long),
    ],
    indirect=["role"],
)
@pytest.mark.parametrize("seed", long_except([1, 2], 1))
async def test_concurrent_replicas_finish_every_lane_in_order(
    replica: Callable[..., Awaitable[Store]], jobs: Jobs, database: str, seed: int, producers: int
) -> None:
    run = Run(jobs, random.Random(seed))
    stores = [await replica(f"r{n}") for n in range(4)]

    async def produce() -> None:
        async with await psycopg.AsyncConnection.connect(database, autocommit=True) as connection:
            await run.produce(connection, COUNT // producers)

    async def produce_all() -> None:
        await asyncio.gather(*(produce() for _ in range(producers)))
        run.produced = True

    async with asyncio.timeout(60):
        await asyncio.gather(produce_all(), run.sweep(await replica("sweeper")), *(run.work(store) for store in stores))

    assert await jobs.stranded() == []
    changes = await rows(jobs.connection, "SELECT id, entity_key, old, new FROM public.change ORDER BY place")
    ended: set[int] = set()
    for id_, _, old, new in changes:
        assert id_ not in ended, f"job {id_} went from {old} to {new} after it had ended"
        if new in FINAL:
            ended.add(id_)
    assert len(ended) == await jobs.value("SELECT count(*) FROM outbox.job") > COUNT // 2
    made = attempts(changes)
    assert len({each.lane for each in made} - {None}) == LANES
    assert oracle.overlaps(made) == []
    if producers == 1:
        assert oracle.inversions(made) == []
    # Make sure that the run included at least one outcome that arrived after its job was reclaimed.
    assert run.late > 0
