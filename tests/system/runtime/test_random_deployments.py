"""After random starts, reloads, syncs, stops, kills and freezes, no event is lost, leaked or out of order."""

import json
import random
import signal

import pytest

from tests.support.modes import modes
from tests.support.queries import until
from tests.support.waiting import eventually

#: Each release has its own URL. It sends a topic through a template that omits the private field.
RELEASES = {"v1": ["base", "a"], "v2": ["base", "a", "b"], "v3": ["base", "b", "c.*"]}
TOPICS = {"base": "base", "a": "a", "b": "b", "c.*": "c.x"}
INSERT = "INSERT INTO outbox.job (topic, entity_key, payload) VALUES (%s, %s, %s)"
EXPIRE_LEASES = "UPDATE outbox.job SET locked_until = now() WHERE status = 'running' AND starts_with(locked_by, %s)"


class Deployment:
    """Performs the steps, and predicts independently of the relay which events have a subscriber."""

    def __init__(self, mode, rng):
        self.mode, self.installation, self.rng = mode, mode.installation, rng
        self.running = {}
        self.subscribed, self.removed = set(), set()
        #: The events that must arrive, and the number of all events.
        self.owed, self.inserted = set(), 0

    def destinations(self, release, patterns):
        requests = {pattern: {"body": {"event": "{$.event}", "entity": "{$.entity}"}} for pattern in patterns}
        return {"crm": {"url": self.mode.receiver.url(f"/{release}"), "topics": patterns, "requests": requests}}

    async def sync(self):
        release = self.rng.choice([*RELEASES])
        self.installation.configure(self.destinations(release, RELEASES[release]))
        await self.installation.succeed("sync")
        self.removed = (self.removed | self.subscribed) - {*RELEASES[release]}
        self.subscribed = {*RELEASES[release]}

    async def start(self):
        name, release = f"r{len(self.installation.replicas)}x", self.rng.choice([*RELEASES])
        migrates = self.mode.name != "several" and self.rng.random() < 0.5
        self.installation.configure_one(name, self.destinations(release, RELEASES[release]))
        arguments = ["run", *["--migrate"] * migrates, *["--until-idle", "--json"] * (self.mode.name == "run")]
        self.running[name] = replica = await self.installation.spawn(name, arguments)
        await replica.event("replica_started")
        self.removed -= {*RELEASES[release]} if migrates else set()
        await self.await_topics(release)

    async def reload(self):
        if self.mode.name != "run" and (names := sorted(self.running)):
            name, release = self.rng.choice(names), self.rng.choice([*RELEASES])
            # The new deadline makes every reload a change, which the replica logs.
            replica, destinations = self.running[name], self.destinations(release, RELEASES[release])
            reloads = len(replica.logged("configuration_read"))
            self.installation.configure_one(name, {"crm": {**destinations["crm"], "deadline_s": 59 - reloads / 10}})
            replica.signal(signal.SIGHUP)
            await eventually(lambda: len(replica.logged("configuration_read")) > reloads)
            await self.await_topics(release)

    async def await_topics(self, release):
        self.subscribed |= {*RELEASES[release]} - self.removed
        for connection in self.mode.connections:
            await until(connection, "SELECT topics @> %s FROM outbox.destination", sorted(self.subscribed))

    async def stop(self):
        if names := sorted(self.running):
            replica = self.running.pop(self.rng.choice(names))
            await (replica.stop() if replica.is_alive else replica.ended())

    async def kill(self):
        if self.running:
            name = self.rng.choice(sorted(self.running))
            await self.running.pop(name).kill()
            for connection in self.mode.connections:
                await connection.execute(EXPIRE_LEASES, [name])

    async def freeze(self):
        """Cuts a replica off while the application inserts events."""
        if self.mode.name != "run" and self.running:
            replica = self.running[self.rng.choice(sorted(self.running))]
            replica.signal(signal.SIGSTOP)
            await self.insert()
            replica.signal(signal.SIGCONT)

    async def insert(self):
        for pattern, topic in self.rng.sample([*TOPICS.items()] * 2, 8):
            database = self.rng.randrange(len(self.mode.connections))
            entity, self.inserted = f"{database}:{self.rng.randrange(4)}", self.inserted + 1
            payload = json.dumps({"event": self.inserted, "entity": entity, "private": True})
            await self.mode.connections[database].execute(INSERT, [topic, entity, payload])
            if pattern in self.subscribed:
                self.owed.add(self.inserted)


@modes("single", without=["endpoint"])
@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(2, 6))])
async def test_no_deployment_loses_or_leaks_an_event(mode, receiver, seed):
    rng = random.Random(seed)
    deployment = Deployment(mode, rng)
    await deployment.sync()
    for step in rng.choices(["start", "reload", "sync", "stop", "kill", "freeze"], [4, 3, 1, 1, 2, 1], k=16):
        await getattr(deployment, step)()
        await deployment.insert()
    mode.installation.configure_one("all", deployment.destinations("all", [*TOPICS]))
    await mode.start("all")
    for replica in deployment.running.values():
        await (replica.stop() if replica.is_alive else replica.ended())
    await mode.start("all")
    for connection in mode.connections:
        await until(connection, "SELECT NOT EXISTS (SELECT FROM outbox.job WHERE status NOT IN ('done', 'unrouted'))")

    events = {}
    for each in receiver.arrivals:
        body = json.loads(each.body)
        assert each.headers["Relay-Topic"] in [TOPICS[pattern] for pattern in RELEASES.get(each.path[1:], TOPICS)]
        assert body.keys() == {"event", "entity"}
        events.setdefault(body["entity"], []).append(body["event"])
    assert {event for arrived in events.values() for event in arrived} >= deployment.owed
    assert all(arrived == sorted(arrived) for arrived in events.values())
