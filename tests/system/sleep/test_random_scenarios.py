"""Seeded histories of two replicas and more databases than they may keep awake.

Each database goes through the stories in an order of its own, one at a time, so that no story wakes it for another.
A seed decides the choices, but not how the processes interleave.
"""

import asyncio
import contextlib
import random
import signal
import time

import httpx
import pytest

from tests.support import oracle
from tests.support.databases import run
from tests.support.scenario import Length
from tests.support.waiting import eventually
from tests.system.sleep.sleepers import RETRY_S, SLEEP_AFTER_S, Job, SleepHarness

NAMES = ("north", "south", "east", "west")
REPLICAS = ("one", "two")
VISIT_S = 1.5
# The shortest lease that this deadline allows.
DEADLINE_S, LEASE_S = 2, 7.5
#: Visits that may begin while a job is due. Each replica needs one, and may come again while the database waits for
#: its turn.
VISITS = 2 * len(REPLICAS)
FINAL_STATUS = "SELECT status FROM outbox.job WHERE max_attempts = 1 AND status IN ('dead', 'done')"


class History:
    """The stories of one database. `due` has each story's first job, with the time from which nothing held it back."""

    def __init__(self, sleepers: SleepHarness, name: str, seed: int, *, min_followers: int = 0) -> None:
        self.sleepers = sleepers
        self.min_followers = min_followers
        self.name = name
        self.random = random.Random(f"{seed} {name}")
        self.due: list[tuple[str, Job, float]] = []
        self.killed_at: float | None = None

    async def tell(self, *, with_kill: bool) -> None:
        stories = [self.retry, self.scheduled, self.pause, self.redrive, self.endpoint]
        stories = [*self.random.sample(stories, 2), self.kill] if with_kill else stories
        await self.play(stories + [self.falling_asleep] * 3)

    async def play(self, stories) -> None:
        self.random.shuffle(stories)
        for story in stories:
            job, due = await story()
            self.due.append((story.__name__, job, due))
            for each in [each for each in self.sleepers.jobs if each.database == self.name]:
                await eventually(lambda each=each: each.accepted, f"{story.__name__} has ended in {self.name}")

    async def insert(self, **first) -> Job:
        """Inserts a job and up to two that must follow it, and perhaps asks a replica to wake the database."""
        same = {"entity": "order", "tenant": first.pop("tenant", None)}
        job = await self.sleepers.insert(self.name, **same, **first)
        for _ in range(self.random.randrange(self.min_followers, 3)):
            await self.sleepers.insert(self.name, **same)
        replica = self.random.choice((*REPLICAS, None, None))
        if replica:
            with contextlib.suppress(httpx.TransportError):  # it has been killed
                await self.sleepers.wake(self.name, replica)
        return job

    async def falling_asleep(self):
        await asyncio.sleep(SLEEP_AFTER_S * self.random.uniform(0.5, 2.5))
        return await self.insert(), time.monotonic()

    async def retry(self):
        job = await self.insert(failures=1)
        await eventually(lambda: job.arrivals, f"the first attempt is made in {self.name}")
        return job, job.arrivals[0].started + RETRY_S

    async def scheduled(self):
        after_s = self.random.uniform(0.1, 2)
        return await self.insert(after_s=after_s), time.monotonic() + after_s

    async def pause(self):
        await self.sleepers.command(self.name, "pause", "shop", "--for", "2s")
        return await self.insert(), time.monotonic() + 2

    async def redrive(self):
        job = await self.insert(failures=1, max_attempts=1)
        due = None
        # It dies once, unless the kill of its replica gives it another attempt, or a stall makes it miss a deadline.
        while await self.final_status() == "dead":
            await self.sleepers.asleep(self.name)
            await self.sleepers.command(self.name, "dead", "redrive", "--all", "--yes")
            due = time.monotonic()
        return job, due or time.monotonic()

    async def final_status(self) -> str:
        """Waits until the job that has only one attempt is dead or done."""
        found = await eventually(lambda: run(self.sleepers.dsns[self.name], FINAL_STATUS), every_s=0.1)
        return found[0][0]

    async def endpoint(self):
        await self.sleepers.asleep(self.name)
        url = self.sleepers.receiver.url("/acme")
        if self.random.random() < 0.5:
            await self.sleepers.command(self.name, "endpoint", "add", "acme", url)
        else:
            await run(self.sleepers.dsns[self.name], "SELECT outbox.add_endpoint('acme', %s, '{invoice.sent}')", url)
        return await self.insert(tenant="acme"), time.monotonic()

    async def kill(self):
        job = await self.insert(hangs=True)
        await eventually(lambda: job.arrivals, f"the request hangs in {self.name}")
        holders = await run(
            self.sleepers.dsns[self.name], "SELECT locked_by FROM outbox.job WHERE id = %s", job.arrivals[0].sequence
        )
        # After a stall, the request has reached its deadline and the job has no holder.
        name = (holders[0][0] or "").rpartition("-")[0] or REPLICAS[0]
        killed = self.sleepers.replicas.pop(name)
        killed.signal(signal.SIGKILL)
        await killed.ended()
        self.killed_at = time.monotonic()
        await self.sleepers.start(name)
        return job, self.killed_at + LEASE_S


def requests(sleepers: SleepHarness) -> list[oracle.Request]:
    """All jobs have the same entity key. An endpoint is not told a job's id, so the test's own number stands for it."""
    return [
        oracle.Request(number, (job.database, arrival.path), arrival.started)
        for number, job in enumerate(sleepers.jobs)
        for arrival in job.arrivals
    ]


async def told(sleepers: SleepHarness, several, seed: int) -> list[History]:
    """Returns the histories of all databases when they have ended, and all their jobs have arrived."""
    await sleepers.configure(
        several(*NAMES),
        database={"visit_s": VISIT_S, "max_awake": 2, "pool_size": 2},
        replica={"lease_s": LEASE_S, "drain_s": LEASE_S, "termination_grace_s": 20},
        defaults={"deadline_s": DEADLINE_S},
        endpoints={"deadline_s": DEADLINE_S},
    )
    for name in REPLICAS:
        await sleepers.start(name)
    histories = [History(sleepers, name, seed) for name in NAMES]
    async with asyncio.TaskGroup() as group:
        for history in histories:
            group.create_task(history.tell(with_kill=history is histories[0]))
    await sleepers.asleep()
    return histories


def pytest_generate_tests(metafunc):
    """The seed is 1. With `--seed`, there are that seed and the following ones."""
    first, length = metafunc.config.getoption("seed"), Length(metafunc.config.getoption("length"))
    metafunc.parametrize("seed", [1] if first is None else range(first, first + length(3, 20)))


async def test_jobs_arrive_in_order_in_a_short_history(sleepers, several, seed):
    """The CI version. Two replicas can keep only two of the three databases awake, so the databases must take turns."""
    database = {"visit_s": VISIT_S, "max_awake": 1, "pool_size": 2}
    await sleepers.configure(several(*NAMES[:3]), database=database, endpoints=None)
    for name in REPLICAS:
        await sleepers.start(name)
    async with asyncio.TaskGroup() as group:
        for name in sleepers.dsns:
            history = History(sleepers, name, seed, min_followers=1)
            group.create_task(history.play([history.retry, history.falling_asleep]))
    assert oracle.inversions(requests(sleepers)) == []


@pytest.mark.long
async def test_every_job_arrives_in_order(sleepers, several, seed):
    await told(sleepers, several, seed)
    assert oracle.inversions(requests(sleepers)) == []


@pytest.mark.timed
async def test_no_visit_passes_a_job_over(sleepers, several, seed):
    """Visits come at fixed times, so their number limits how long a waking may take."""
    histories = await told(sleepers, several, seed)
    assert oracle.inversions(requests(sleepers)) == []
    killed_at = histories[0].killed_at
    late = []
    for history in histories:
        visits = [link for link in sleepers.proxy.of(*sleepers.dbnames(history.name)) if link.is_visit]
        assert visits
        for story, job, due in history.due:
            arrived = job.accepted[0].started
            # The killed replica may have held the lease of any job that was due then.
            since = max(due, killed_at + LEASE_S) if due - RETRY_S < killed_at < arrived else due
            passed = sum(since < link.began < arrived for link in visits)
            late += [(history.name, story, passed)] if passed > VISITS else []
    assert late == []
