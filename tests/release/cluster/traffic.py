"""A steady producer, and what the receiver says about its jobs."""

import asyncio
import contextlib
from collections import Counter
from collections.abc import AsyncIterator

import psycopg
from aiohttp import web

from tests.release.cluster.terminal import until
from tests.stress.fleet.figures import inversions
from tests.support.receiver import Arrival, Receiver

ENTITIES = 20
PAUSE_S = 0.1
#: Twice the pause, so that a pod has requests in flight whenever it is stopped.
ANSWER_S = 0.2
INSERT = "INSERT INTO outbox.job (topic, entity_key, idempotency_key, payload) VALUES ('order.paid', %s, %s, '{}')"


async def answer_slowly(_arrival: Arrival) -> web.StreamResponse:
    """Answers as a receiver that has work to do."""
    await asyncio.sleep(ANSWER_S)
    return web.Response(status=204)


class Traffic:
    """The jobs of one database. Their keys begin with `name`, and a destination's path is its name."""

    def __init__(self, name: str, dsn: str, receiver: Receiver) -> None:
        self.committed: list[str] = []
        self.name = name
        self._dsn = dsn
        self._receiver = receiver
        self._producer: asyncio.Task[None] | None = None
        self._stopping = False

    @contextlib.asynccontextmanager
    async def flowing(self) -> AsyncIterator[None]:
        """Inserts jobs while the context is open, and then waits until all of them are delivered."""
        self._stopping = False
        self._producer = asyncio.create_task(self._produce())
        try:
            yield
        finally:
            self._stopping = True
            await self._producer
        await self._delivered(set(self.committed))

    async def caught_up(self) -> None:
        """Waits until each entity has a new job, and that job and all before it are delivered."""
        await self.grown(ENTITIES)
        await self._delivered(set(self.committed))

    async def grown(self, jobs: int) -> None:
        """Waits until so many more jobs are committed."""
        assert self._producer is not None
        producer, wanted = self._producer, len(self.committed) + jobs
        await until("the producer commits more jobs", lambda: producer.done() or len(self.committed) >= wanted)
        if producer.done():
            producer.result()

    def arrivals(self, destination: str | None = None) -> list[Arrival]:
        """The requests with this producer's jobs, for one destination or for all."""
        own = [each for each in self._receiver.arrivals if each.key.startswith(f"{self.name}-")]
        return [each for each in own if destination is None or each.path == f"/{destination}"]

    def duplicates(self) -> int:
        """How many requests repeated a job."""
        return sum(times - 1 for times in Counter((each.path, each.key) for each in self.arrivals()).values())

    def figures(self) -> Counter[str]:
        """The counts so far. A job counts as lost until `billing` has answered it."""
        return Counter(
            jobs=len(self.committed),
            lost=len(set(self.committed) - self.answered("billing")),
            inversions=inversions(self.arrivals()),
            duplicates=self.duplicates(),
        )

    def answered(self, destination: str) -> set[str]:
        """The keys of the jobs that a destination has answered."""
        return {each.key for each in self.arrivals(destination) if each.ended is not None}

    async def _delivered(self, keys: set[str]) -> None:
        await until(f"the jobs of {self.name} are delivered", lambda: keys <= self.answered("billing"))

    async def _produce(self) -> None:
        async with await psycopg.AsyncConnection.connect(self._dsn, autocommit=True) as connection:
            while not self._stopping:
                number = len(self.committed)
                key = f"{self.name}-{number}"
                await connection.execute(INSERT, (f"order-{number % ENTITIES}", key))
                self.committed.append(key)
                await asyncio.sleep(PAUSE_S)
