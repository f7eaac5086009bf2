"""Tests `DatabaseLifecycle` together with the real permits, flow control and waitlist.

A simulated database is only a list of due jobs. A work check sees the jobs that existed when the check began.
"""

import math
import random
from dataclasses import dataclass

import pytest

from relay.engine.flow.flow_control import FlowControl
from relay.multidb.lifecycle import IDLE_POLL_S, DatabaseLifecycle, DatabaseLoad, WorkCheckResult
from relay.multidb.server_limits import ServerPermits
from relay.multidb.waitlist import Waitlist

STEP_S = IDLE_POLL_S
NEVER_S = 1e9
VISITS, RETRIES, SLOTS = 2, 1, 2
#: Ways in which a receiver delays jobs. Each is an attempt's (health signal, Retry-After, duration, rate limit).
TROUBLES = {
    "breaker": ("no_response", None, STEP_S, None),
    "retry-after": ("no_response", 8.0, STEP_S, None),
    "rate": ("healthy", None, STEP_S, 2.0),
    "slow": ("healthy", None, 1.0, None),
}
FINE = ("healthy", None, STEP_S, None)
SEEDS = range(6)


class Receiver:
    def __init__(self, behaviour):
        self.behaviour = behaviour
        self.flow = FlowControl(SLOTS, behaviour[3])
        self.waitlist = Waitlist(self.flow)
        self.attempts = 0


@dataclass(eq=False)
class Job:
    receiver: Receiver
    ends_s: float | None = None
    done_s: float = math.inf
    permit: object = None


class Database:
    """Drives the state machine as `DatabaseRunner` does, with a random delay for each work check."""

    def __init__(self, world, name, sleep_after_s):
        self.world, self.name = world, name
        self.machine = DatabaseLifecycle(name, world.server, sleep_after_s=sleep_after_s, visit_s=NEVER_S, grace_s=0)
        self.jobs, self.wakings = [], 0
        self.settled_s = self.advanced_s = -math.inf
        self.steps = self.run()

    def run(self):
        machine, world = self.machine, self.world
        while (state := machine.advance(world.now_s)) != "ended":
            if state == "visiting" and (work := (yield from self.ask(waking=True))):
                machine.on_visited(world.now_s, work)
            elif state == "opening":
                work = yield from self.ask(waking=True)
                if work and machine.should_wake(world.now_s, work):
                    yield from self.serve()
                yield
                machine.on_closed(world.now_s)
            else:
                yield

    def serve(self):
        machine, world = self.machine, self.world
        machine.on_opened(world.now_s)
        self.wakings += 1
        while machine.state == "awake":
            yield
            if machine.sleeps and machine.state == "awake" and machine.check(world.now_s, self.load()):
                machine.on_checked(world.now_s, self.work(self.jobs, waking=False), self.load())
        while self.load().has_jobs:
            yield
        if machine.needs_final_check:
            machine.begin_work_check(world.now_s)
            if work := (yield from self.ask(waking=False)):
                machine.on_drained(world.now_s, work)

    def ask(self, *, waking):
        seen = list(self.jobs)
        for _ in range(self.world.rng.randint(1, 2)):
            yield
        if self.world.rng.random() < self.world.failures:
            self.machine.fail(self.world.now_s, "unreachable", self.world.rng.random())
            for each in self.world.receivers:
                each.waitlist.leave(self.name)
            return None
        return self.work(seen, waking=waking) if self.machine.sleeps else WorkCheckResult(0.0, math.inf)

    def held(self, *, waking):
        now_s = self.world.now_s
        return {
            each
            for each in self.world.receivers
            if not (waking and self.name in each.waitlist.woken)
            and (
                each.flow.would_block(now_s, retry=False, backlog=bool(self.world.rivals(each)))
                or each.waitlist.has_probe_for_other(self.name, now_s, retry=False)
            )
        }

    def work(self, jobs, *, waking):
        wanted = {job.receiver for job in jobs if job.ends_s is None}
        if wanted - self.held(waking=waking):
            return WorkCheckResult(0.0, 0.0)
        for each in self.world.receivers:
            (each.waitlist.join if each in wanted else each.waitlist.leave)(self.name)
        return WorkCheckResult(math.inf, NEVER_S, held=bool(wanted))

    def load(self):
        has_jobs = any(job.ends_s is not None for job in self.jobs)
        return DatabaseLoad(has_jobs, self.settled_s, self.advanced_s, lambda: bool(self.held(waking=False)))

    def send(self):
        now_s = self.world.now_s
        for job in [job for job in self.jobs if job.ends_s is None]:
            receiver = job.receiver
            if receiver.flow.free(now_s):
                job.permit = receiver.flow.take(now_s)
                receiver.waitlist.leave(self.name)
                receiver.attempts += 1
                job.ends_s = now_s + receiver.behaviour[2]
                if receiver not in self.held(waking=False):
                    self.advanced_s = now_s

    def settle(self):
        now_s = self.world.now_s
        for job in [job for job in self.jobs if job.ends_s is not None and job.ends_s <= now_s]:
            receiver, (outcome, retry_after_s, took_s, _) = job.receiver, job.receiver.behaviour
            receiver.flow.finish(job.permit, outcome, now_s, 0.0, retry_after_s, took_s=took_s)
            job.ends_s, self.settled_s = None, now_s
            if outcome == "healthy":
                job.done_s = now_s
                self.jobs.remove(job)


class World:
    """A replica with one healthy and one impaired receiver, and no periodic visits. Each step checks the limits."""

    def __init__(self, seed, trouble, *, count=12, max_awake=3, sleep_after_s=1.0):
        self.rng, self.now_s, self.failures, self.max_awake = random.Random(seed), 0.0, 0.0, max_awake
        self.server = ServerPermits(
            visits=VISITS, retries=RETRIES, awake=max_awake, on_permit=lambda _name: None, shuffle=self.rng.shuffle
        )
        self.healthy, self.troubled = self.receivers = Receiver(FINE), Receiver(TROUBLES[trouble])
        self.databases = {f"db{number}": Database(self, f"db{number}", sleep_after_s) for number in range(count)}
        self.run(5)

    def insert(self, database, receiver):
        database.jobs.append(job := Job(receiver))
        database.machine.on_wake_request(self.now_s)
        return job

    def rivals(self, receiver):
        return [
            each.name
            for each in self.databases.values()
            if each.machine.state == "awake"
            and (each.name not in receiver.waitlist.databases or each.name in receiver.waitlist.woken)
            and any(job.receiver is receiver and job.ends_s is None for job in each.jobs)
        ]

    def count(self, *states):
        return sum(each.machine.state in states for each in self.databases.values())

    def run(self, seconds, until=lambda: False):
        end_s = self.now_s + seconds
        while self.now_s < end_s and not until():
            self.now_s += STEP_S
            for each in self.rng.sample(list(self.databases.values()), len(self.databases)):
                each.settle()
                next(each.steps, None)
                if each.machine.state == "awake":
                    each.send()
            for receiver in self.receivers:
                for name in receiver.waitlist.select_to_wake(
                    self.now_s, has_competitors=bool(self.rivals(receiver)), may_send=bool
                ):
                    self.databases[name].machine.on_capacity()
            assert self.count("visiting") <= VISITS + RETRIES
            if self.databases["db0"].machine.sleeps:
                assert self.count("opening", "awake", "draining", "closing") <= self.max_awake

    def is_done(self):
        return not any(each.jobs for each in self.databases.values())


@pytest.mark.parametrize("sleep_after_s", [0.2, 30.0, math.inf])
@pytest.mark.parametrize("trouble", TROUBLES)
@pytest.mark.parametrize("seed", SEEDS)
def test_no_wake_request_is_lost_despite_database_and_receiver_failures(seed, trouble, sleep_after_s):
    world = World(seed, trouble, count=6, max_awake=1 + seed % 3, sleep_after_s=sleep_after_s)
    world.failures = 0.2
    for _ in range(40):
        database = world.rng.choice(list(world.databases.values()))
        if world.rng.random() < 0.1:
            database.machine.recheck(world.now_s)
        else:
            world.insert(database, world.rng.choice(world.receivers))
        world.run(world.rng.choice([0, STEP_S, STEP_S, 1.0]))

    world.failures, world.troubled.behaviour = 0.0, FINE
    world.run(200, until=world.is_done)

    assert world.is_done()


@pytest.mark.parametrize("trouble", TROUBLES)
@pytest.mark.parametrize("seed", SEEDS)
def test_job_for_a_healthy_receiver_does_not_wait_behind_blocked_databases(seed, trouble):
    world = World(seed, trouble)
    first, *others = world.databases.values()
    for database in others * 10:
        world.insert(database, world.troubled)
    world.run(5)

    for _ in range(4):
        job = world.insert(first, world.healthy)
        # Allow 0.5 s until another database gives up its permit, plus its last request and both work checks.
        world.run(1.5 + world.troubled.behaviour[2])
        assert job.done_s < math.inf
        world.run(world.rng.uniform(1, 3))
    assert not world.is_done()


@pytest.mark.parametrize("trouble", ["breaker", "retry-after"])
@pytest.mark.parametrize("seed", SEEDS)
def test_receiver_outage_wakes_only_one_database_per_probe_request(seed, trouble):
    world = World(seed, trouble)
    for database in world.databases.values():
        world.insert(database, world.troubled)
    world.run(10)
    wakings, attempts = sum(each.wakings for each in world.databases.values()), world.troubled.attempts

    world.run(60)

    probes = world.troubled.attempts - attempts
    assert 0 < probes <= 8
    assert sum(each.wakings for each in world.databases.values()) - wakings <= probes + 1
    assert world.count("asleep") >= len(world.databases) - 1


@pytest.mark.parametrize("seed", SEEDS)
def test_shutdown_stops_every_database_and_flags_those_with_unfinished_jobs(seed):
    world = World(seed, "breaker")
    for database in world.databases.values():
        world.insert(database, world.rng.choice(world.receivers))
        world.run(world.rng.choice([0, STEP_S]))

    for database in world.databases.values():
        database.machine.stop()
    world.run(1)

    assert world.count("ended") == len(world.databases)
    unfinished = [each for each in world.databases.values() if each.jobs]
    assert unfinished
    assert all(each.machine.may_have_work for each in unfinished)


def test_maintenance_keeps_a_database_awake_for_a_limited_time() -> None:
    server = ServerPermits(visits=1, retries=1, awake=1, on_permit=lambda _name: None, shuffle=lambda _names: None)
    machine = DatabaseLifecycle("", server, sleep_after_s=0.5, visit_s=NEVER_S, grace_s=0, maintenance_s=10)
    untidy, busy = WorkCheckResult(math.inf, NEVER_S, needs_maintenance=True), DatabaseLoad(maintenance_done=False)
    machine.advance(0)
    machine.on_visited(0, untidy)
    assert (machine.advance(0), machine.should_wake(0, untidy)) == ("opening", True)
    machine.on_opened(0)
    assert (machine.check(9.9, busy), machine.check(10, busy)) == (False, True)
    machine.on_checked(10, untidy, busy)
    machine.on_drained(10, untidy)
    machine.on_closed(10)
    assert machine.is_quiescent
