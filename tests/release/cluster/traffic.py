"""A steady producer, and what the receiver says about its jobs."""

import asyncio
import contextlib
from collections import Counter
from collections.abc import AsyncIterator
from dataclasses import replace

import psycopg
from aiohttp import web

from tests.release.cluster.terminal import until
from tests.support import oracle
from tests.support.receiver import Arrival, Receiver

ENTITIES = 20
PAUSE_S = 0.1
#: Twice the pause, so that a pod has requests in flight whenever it is stopped.
ANSWER_S = 0.2
INSERT = "INSERT INTO outbox.job (topic, entity_key, idempotency_key, payload) VALUES ('order.paid', %s, %s, '{}')"


async def respond_slowly(_arrival: Arrival) -> web.StreamResponse:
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
        await until(lambda: producer.done() or len(self.committed) >= wanted, "more commits of the producer")
        if producer.done():
            producer.result()

    def arrivals(self, destination: str | None = None) -> list[Arrival]:
        """The requests with this producer's jobs, for one destination or for all."""
        own = [each for each in self._receiver.arrivals if each.key.startswith(f"{self.name}-")]
        return [each for each in own if destination is None or each.path == f"/{destination}"]

    def duplicates(self) -> int:
        """How many requests repeated a job."""
        # The receiver refuses nothing, so a request counts before it is answered.
        return len(oracle.duplicates(replace(each, is_accepted=True) for each in self._requests()))

    def figures(self) -> Counter[str]:
        """The counts so far. A job counts as lost until `billing` has answered it."""
        return Counter(
            jobs=len(self.committed),
            lost=len(oracle.lost(self._requests("billing"), range(len(self.committed)))),
            inversions=len(oracle.inversions(self._requests())),
            duplicates=self.duplicates(),
        )

    def _requests(self, destination: str | None = None) -> list[oracle.Request]:
        """A job is known by the number in its key, since the producer does not learn the ids of its copies."""
        seen = oracle.from_arrivals(self.arrivals(destination))
        return [replace(each, job=int(each.source.key.rpartition("-")[2])) for each in seen]

    def answered(self, destination: str) -> set[str]:
        """The keys of the jobs that a destination has answered."""
        return {each.key for each in self.arrivals(destination) if each.ended is not None}

    async def _delivered(self, keys: set[str]) -> None:
        await until(lambda: keys <= self.answered("billing"), f"the delivery of the jobs of {self.name}")

    async def _produce(self) -> None:
        async with await psycopg.AsyncConnection.connect(self._dsn, autocommit=True) as connection:
            while not self._stopping:
                number = len(self.committed)
                key = f"{self.name}-{number}"
                await connection.execute(INSERT, (f"order-{number % ENTITIES}", key))
                self.committed.append(key)
                await asyncio.sleep(PAUSE_S)
