"""Canary jobs, whose delivery delays the chaos run measures.

They go to the steady destination and endpoint, which never fail, and to the destination of each incident.
"""

import json
import random
import time
from itertools import count

from psycopg import AsyncConnection

from tests.stress.chaos import tenants
from tests.stress.chaos.database_tags import database_tag
from tests.stress.chaos.incidents import STEADY, STEADY_ENDPOINT
from tests.stress.chaos.liveness import ExpectedJob, Journal
from tests.stress.chaos.plan import BUSY_DATABASES, Plan
from tests.stress.chaos.producers import Producer
from tests.support.waiting import eventually

_INSERT = b"""
INSERT INTO outbox.job (topic, entity_key, idempotency_key, tenant, payload)
VALUES (%s, %s, %s, %s, %s::json)
RETURNING id
"""
# A quiet database only gets jobs for these incidents. Their waiting jobs must not keep the database awake.
_HOLD_BACK = ("down", "held")
# Mean interval between bursts across all databases. At this rate, `small_receiver` uses under half of its capacity.
_BURST_EVERY_S = 4.0


class Canaries(Producer):
    """Inserts canary jobs, with pauses that let the database fall asleep. No canary shares a lane with another job."""

    def __init__(self, dsn: str, plan: Plan, journal: Journal, *, database: str, quiet: bool, origin: str) -> None:
        super().__init__(dsn, f"{plan.seed}{database}-canaries", database=database)
        self.bound_s = plan.bound_s(quiet=quiet)
        #: The id of the latest canary job for the steady destination.
        self.last_job = 1
        self._journal = journal
        self._origin = origin
        broken = [each.name for each in plan.broken if each.has_jobs and not each.burst]
        self._topics = [name for name in broken if not quiet or name in _HOLD_BACK]
        self._bursting = [each for each in plan.broken if each.burst and not quiet]
        self._burst_every_s = _BURST_EVERY_S * (BUSY_DATABASES if plan.has("databases") else 1)
        self._of_bursts = random.Random(f"{plan.seed}{database}-bursts of canaries")
        self._next_burst_s = 0.0
        self._has_endpoint = plan.has("endpoints")
        self._lacks_endpoint = self._has_endpoint
        self._pause_s = (3.0, 15.0) if quiet else (0.3, 6.0) if plan.sleeps else (0.2, 1.5)
        self._numbers = count()

    async def send(self, topic: str) -> None:
        """Inserts one additional job. Also works after the producer has stopped."""
        async with await AsyncConnection.connect(self._dsn, connect_timeout=5) as connection:
            id_ = await self._job(connection, topic)
        self.on_commit()
        self._journal.expected.append(ExpectedJob(self._database, topic, id_, time.monotonic(), self.bound_s))

    async def _transaction(self, connection: AsyncConnection) -> None:
        if self._lacks_endpoint:
            await tenants.add_steady_endpoint(connection, self._origin, self._database)
            await connection.commit()
            self._lacks_endpoint = False
        names = [STEADY, *(topic for topic in self._topics if self._rng.random() < 0.7)]
        jobs = {name: await self._job(connection, name) for name in names}
        if self._has_endpoint and self._rng.random() < 0.5:
            jobs[STEADY_ENDPOINT] = await self._job(connection, tenants.CATALOG[0], STEADY)
        await connection.commit()
        self.committed, self.last_job = self.committed + 1, jobs[STEADY]
        self.on_commit()
        for name, id_ in jobs.items():
            self._journal.expected.append(ExpectedJob(self._database, name, id_, time.monotonic(), self.bound_s))
        if self._bursting and time.monotonic() >= self._next_burst_s:
            await self._burst(connection)
        until_s = time.monotonic() + self._rng.uniform(*self._pause_s)
        await eventually(lambda: self.stopping or time.monotonic() >= until_s, within_s=None, every_s=0.1)

    async def _burst(self, connection: AsyncConnection) -> None:
        self._next_burst_s = time.monotonic() + self._burst_every_s * self._of_bursts.uniform(0.5, 1.5)
        topics = [(each, topic) for each in self._bursting for topic in each.burst]
        jobs = [(each.name, await self._job(connection, topic), each.spares(topic)) for each, topic in topics]
        await connection.commit()
        self.committed += 1
        self.on_commit()
        now_s = time.monotonic()
        self._journal.expected += [
            ExpectedJob(self._database, name, id_, now_s, self.bound_s, is_spared=spared) for name, id_, spared in jobs
        ]

    async def _job(self, connection: AsyncConnection, topic: str, tenant: str | None = None) -> int:
        key = f"canary-{next(self._numbers)}"
        if tenant is not None:
            await tenants.record_event(connection, key, tenant, topic)
        values = (topic, self._rng.choice((key, None)), key, tenant, json.dumps({"of": database_tag(self._database)}))
        [[id_]] = await (await connection.execute(_INSERT, values)).fetchall()
        return id_
