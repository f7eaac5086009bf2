"""Whatever operators, customers and the application do, the last event that a receiver applies is the entity's newest.

Each run interleaves random operations on a destination and an endpoint. The test plays two replicas itself, so it
controls how long a request stays in flight, and whether a failed request was applied. No operation uses `force`.
"""

import asyncio
import contextlib
import json
import random
from collections import defaultdict
from dataclasses import replace
from datetime import timedelta

import pytest

from relay.errors import RelayError
from relay.maintenance.deletion import prune_jobs
from relay.model.delivery import AttemptError, ErrorClass, Settlement
from relay.operator.bulk.dead_letters import DeadLetters
from relay.operator.bulk.erasure import Erasure
from relay.operator.bulk.route import Routed, route
from relay.operator.endpoints import resend_stop, resending, resending_delivered
from relay.operator.jobs.selection import Selection
from relay.operator.replay.replays import Replays
from relay.replay.replayer import Replayer
from tests.support.endpoints.rows import create_endpoint
from tests.support.engine.jobs import LEASE_S, Jobs, claim, dead, done, retry
from tests.support.engine.store import Store
from tests.support.moves import move_jobs
from tests.support.queries import column

STEPS = 250
ENTITIES = "efgh"
TOPICS = ("order.paid", "order.shipped")
CONFLICT = AttemptError(ErrorClass.STATUS, "HTTP 409", 0.1, 409)
HOUR = timedelta(hours=1)
BUSY = """
SELECT EXISTS (SELECT FROM outbox.job WHERE holds_lane AND status <> 'unrouted')
    OR EXISTS (SELECT FROM outbox.replay WHERE ended_at IS NULL)
"""
LATER_VERSIONS = "SELECT id FROM outbox.job WHERE payload::text::int > %s ORDER BY payload::text::int, id"
# Erasing a job cannot take back an earlier job that is already being resent.
ERASABLE = """
SELECT id FROM outbox.job WHERE status = 'done' AND entity_key = %s
   AND NOT EXISTS (SELECT FROM outbox.job WHERE redrive AND holds_lane)
 ORDER BY outbox.position_of(job) DESC
"""


class Simulation:
    """The operations of a run. `applied` lists the event versions that each lane's receiver has applied."""

    def __init__(self, seed, scope, endpoint, connection):
        self.random = random.Random(seed)
        self.scope, self.endpoint, self.jobs = scope, endpoint, Jobs(connection)
        self.database = scope.database
        self.stores = [Store(self.database, locked_by=name, lease_s=LEASE_S) for name in ("one", "two")]
        self.replayers = [Replayer(self.database) for _ in self.stores]
        self.replays = Replays(self.database, configured=["a"])
        self.in_flight = []
        self.applied = defaultdict(list)
        self.version = 0
        self.range = self.cursor = None

    async def write(self):
        """Inserts the next events of an entity in any order, and moves the jobs into the order of their versions."""
        versions = range(self.version + 1, self.version + 1 + self.random.choice([1, 1, 2, 3]))
        self.version = versions[-1]
        target = {"tenant": "acme"} if self.random.random() < 0.5 else {}
        key = self.random.choice(ENTITIES)
        for version in self.random.sample(versions, len(versions)):
            event = {"topic": self.random.choice(TOPICS), "payload": str(version)}
            await self.jobs.add(key if target else key.upper(), None, **event, **target)
        await move_jobs(self.jobs.connection, *await column(self.jobs.connection, LATER_VERSIONS, versions[0]))

    async def toggle_subscription(self):
        await self.jobs.connection.execute(
            "UPDATE outbox.destination SET topics = CASE WHEN topics = '{}' THEN '{order.*}' ELSE '{}' END::text[]"
            " WHERE name = 'a' AND NOT EXISTS (SELECT FROM outbox.job WHERE redrive)"
        )

    async def claim(self):
        store = self.random.choice(self.stores)
        for name in ("a", self.endpoint):
            self.in_flight += [(store, job) for job in await claim(store, name, free=2)]

    async def respond(self, *, may_fail=True):
        if not self.in_flight:
            return
        store, job = self.in_flight.pop(self.random.randrange(len(self.in_flight)))
        outcome = self.random.choice(["ok"] * 5 + ["timeout", "conflict", "dead"]) if may_fail else "ok"
        versions, version = self.applied[job.destination, job.entity_key], json.loads(job.body)
        settlement = done(job, chain=self.random.random() < 0.5)
        if outcome == "dead" and version not in versions:
            settlement = dead(job, blocks=False)
        elif outcome == "conflict" and job.redrive and version < max(versions, default=0):
            settlement = Settlement(job, "pending", failure=CONFLICT)
        else:
            versions.append(version)
            settlement = retry(job, 0.0) if outcome == "timeout" else settlement
        self.in_flight += [(store, each) for each in (await store.settle([settlement])).started]

    async def start_replay(self):
        filters = self.random.choice([{}, {"topic": TOPICS[0]}, {"limit": 2}])
        selection = Selection(destination="a", **filters)
        plan = await self.replays.plan(selection)
        await self.replays.start(plan, selection, rate_per_s=1e6, why=None, with_later=True)

    async def step_replay(self):
        await self.random.choice(self.replayers).step()

    async def stop_replay(self):
        for replay in (await self.replays.list())[:1]:
            await self.replays.stop(replay.id, why=None)

    async def resend_range(self):
        selection = resending_delivered.DeliveredRange(HOUR, with_later=True)
        if self.cursor is None:
            self.range = replace(selection, topic=self.random.choice([None, TOPICS[0]]))
        resent = await resending_delivered.resend_delivered(self.scope, self.endpoint, self.range, self.cursor)
        self.cursor = resent.cursor

    async def stop_resend(self):
        await resend_stop.stop_all(self.scope, self.endpoint)

    async def resend_job(self):
        ids = await column(self.jobs.connection, "SELECT id FROM outbox.job WHERE finished_at IS NOT NULL ORDER BY id")
        job_id, with_later = self.random.choice(ids or [1]), self.random.random() < 0.8
        if self.random.random() < 0.5:
            await resending.resend(self.scope, job_id, with_later=with_later)
        else:
            await DeadLetters(self.database, actor="ada").redrive(Selection(ids=(job_id,)), with_later=with_later)

    async def resend_failed(self):
        await resending.resend_dead(self.scope, self.endpoint, since=HOUR)
        await DeadLetters(self.database, actor="ada").redrive(Selection(destination="a"))

    async def route(self):
        await route(self.database, Routed(dry_run=False), actor="ada")

    async def erase(self):
        if job_id := await self.jobs.value(ERASABLE, self.random.choice(ENTITIES + ENTITIES.upper())):
            await Erasure(self.database, actor="ada").erase(Selection(ids=(job_id,)), discard=False, why=None)

    async def prune(self):
        await prune_jobs(self.database, 1e-6, limit=self.random.randint(1, 3))

    async def run(self):
        traffic = {self.write: 3, self.claim: 6, self.respond: 14}
        operations = {
            self.step_replay: 4, self.start_replay: 1, self.stop_replay: 0.5, self.resend_range: 1,
            self.stop_resend: 0.7, self.resend_job: 2, self.resend_failed: 0.7, self.route: 0.5,
            self.toggle_subscription: 0.5, self.erase: 0.2, self.prune: 1,
        }  # fmt: skip
        weights = traffic | operations
        for action in self.random.choices(list(weights), list(weights.values()), k=STEPS):
            with contextlib.suppress(RelayError):  # an operation may be rejected
                await action()
        async with asyncio.timeout(60):
            while await self.jobs.value(BUSY):
                await self.step_replay()
                await self.claim()
                while self.in_flight:
                    await self.respond(may_fail=False)


@pytest.mark.parametrize("seed", [*range(3), *(pytest.param(seed, marks=pytest.mark.long) for seed in range(3, 60))])
async def test_each_entity_ends_with_its_newest_event(acme, connection, monkeypatch, seed):
    monkeypatch.setattr("relay.replay.replayer._DUE_BATCH_SIZE", 2)
    monkeypatch.setattr("relay.engine.resend.store._MAX_JOBS_PER_ENTITY", 3 if seed % 2 else 100)
    monkeypatch.setattr("relay.engine.resend.follow._MAX_JOBS", 1 if seed % 2 else 100)
    monkeypatch.setattr(resending, "MAX_JOBS", 3)
    monkeypatch.setattr(resending, "SCAN_SIZE", 2)
    monkeypatch.setattr(resending_delivered, "SCAN_SIZE", 5)
    await connection.execute("INSERT INTO outbox.destination (name, topics) VALUES ('a', '{order.*}')")
    simulation = Simulation(seed, acme, await create_endpoint(acme), connection)

    await simulation.run()

    assert any(len(set(versions)) < len(versions) for versions in simulation.applied.values())
    stale = {lane: versions for lane, versions in simulation.applied.items() if versions[-1:] != sorted(versions)[-1:]}
    assert stale == {}
