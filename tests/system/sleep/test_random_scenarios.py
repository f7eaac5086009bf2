"""Seeded random scenarios with two replicas and more databases than they may keep awake.

Each database runs its scenarios ("stories") in its own random order and one at a time, so that one scenario does not
wake the database for another. The seed determines the random choices, but not how the processes interleave.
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
#: The maximum number of visits that may start while a job is due. Each replica needs one visit, and may visit again
#: while the database waits for its turn to wake.
VISITS = 2 * len(REPLICAS)
FINAL_STATUS = "SELECT status FROM outbox.job WHERE max_attempts = 1 AND status IN ('dead', 'done')"


class History:
    """The scenarios of one database.

    `due` lists each scenario's name, its first job, and the time at which that job could first be sent.
    """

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
        """Inserts a job and up to two more for the same entity, and sends a wake request half of the time."""
        same = {"entity": "order", "tenant": first.pop("tenant", None)}
        job = await self.sleepers.insert(self.name, **same, **first)
        for _ in range(self.random.randrange(self.min_followers, 3)):
            await self.sleepers.insert(self.name, **same)
        replica = self.random.choice((*REPLICAS, None, None))
        if replica:
            with contextlib.suppress(httpx.TransportError):  # the replica may have been killed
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
        # The job normally becomes dead once. Killing its replica can give it another attempt instead, and a stalled
        # machine can make it miss a deadline and become dead again.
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
        # If the machine stalled, the request has already timed out and no replica holds the job's lease.
        name = (holders[0][0] or "").rpartition("-")[0] or REPLICAS[0]
        killed = self.sleepers.replicas.pop(name)
        killed.signal(signal.SIGKILL)
        await killed.ended()
        self.killed_at = time.monotonic()
        await self.sleepers.start(name)
        return job, self.killed_at + LEASE_S


def requests(sleepers: SleepHarness) -> list[oracle.Request]:
    """Returns all requests, for the ordering check. All jobs have the same entity key.

    Endpoints do not receive job ids, so the test's own job number replaces the id.
    """
    return [
        oracle.Request(number, (job.database, arrival.path), arrival.started)
        for number, job in enumerate(sleepers.jobs)
        for arrival in job.arrivals
    ]


async def run_histories(sleepers: SleepHarness, several, seed: int) -> list[History]:
    """Runs the scenarios of all databases until every job has arrived, and returns each database's history."""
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
    """Uses seed 1 by default. With `--seed N`, uses several consecutive seeds that start at N."""
    first, length = metafunc.config.getoption("seed"), Length(metafunc.config.getoption("length"))
    metafunc.parametrize("seed", [1] if first is None else range(first, first + length(3, 20)))


async def test_jobs_arrive_in_order_in_a_short_random_scenario_with_sleeping_databases(sleepers, several, seed):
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
async def test_jobs_arrive_in_order_in_all_random_scenarios_with_sleeping_databases(sleepers, several, seed):
    await run_histories(sleepers, several, seed)
    assert oracle.inversions(requests(sleepers)) == []


@pytest.mark.timed
async def test_due_job_is_delivered_within_a_bounded_number_of_periodic_checks(sleepers, several, seed):
    """Visits happen at fixed intervals, so bounding their number also bounds how long waking may take."""
    histories = await run_histories(sleepers, several, seed)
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
