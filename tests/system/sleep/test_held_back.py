"""A destination that cannot send keeps no database awake, and does not delay databases that can send.

The destination `mail` is held back (failing, throttled or saturated), and `shop` is healthy. No periodic visit happens
during a test.
"""

import asyncio
import time
from collections import Counter

import pytest

from tests.support.cases import long_except
from tests.support.databases import database_headers, insert, run
from tests.support.receiver import Receiver, accept, status
from tests.support.waiting import eventually

MAX_AWAKE = 4
HELD = [f"held{number}" for number in range(12)]
WAYS = ["breaker", "retry-after", "rate", "hanging", "slow"]
SLOW_S = 3


class Mail:
    """The destination `mail` and its receiver. Its deliveries are held back in one of the `WAYS`."""

    def __init__(self, sleepers, receiver):
        self.sleepers = sleepers
        self.receiver = receiver
        self._way = ""
        self._repaired = asyncio.Event()

    async def configure(self, dsns, way, *, retry_after_s=3_600, **settings):
        self._way = way
        self.receiver.responder, limits = {
            "breaker": (status(503), {}),
            "retry-after": (status(503, Retry_After=str(retry_after_s)), {}),
            "rate": (accept, {"rate_per_s": 0.001}),
            "hanging": (self._hang, {"max_in_flight": 1}),
            "slow": (self._dawdle, {"max_in_flight": 1}),
        }[way]
        mail = {
            "url": self.receiver.url(),
            "topics": ["mail.*"],
            "retry": {"max_attempts": 1_000},
            **limits,
            **settings,
        }
        await self.sleepers.configure(dsns, {"mail": mail}, database={"max_awake": MAX_AWAKE}, endpoints=None)

    async def insert(self, *databases, jobs=1):
        for name in databases:
            await insert(self.sleepers.dsns[name], jobs, topic="mail.send")

    async def held_back(self):
        """Waits until the replica cannot start another request."""
        if self._way == "breaker":
            await self.sleepers.replicas["one"].event("breaker_opened", destination="mail")
        elif self._way == "retry-after":
            [first, *_] = database_headers(await self.receiver.wait_for(1))
            await self.sleepers.until(first, "SELECT EXISTS (SELECT FROM outbox.attempt)")
        else:
            await self.receiver.wait_arrived(1)

    async def start_with_a_job_in(self, databases):
        """Inserts a job into each database, starts a replica, and waits until `mail` is held back.

        Also waits until the replica has connected to each database.
        """
        await self.insert(*databases)
        await self.sleepers.start()
        await self.held_back()
        await eventually(
            lambda: all(map(self.sleepers.proxy.of, self.sleepers.dbnames(*databases))), "each has been visited"
        )

    def without_a_request(self, databases):
        sending = database_headers([each for each in self.receiver.arrivals if each.ended is None])
        return [name for name in databases if name not in sending]

    def repair(self):
        self.receiver.responder = accept
        self._repaired.set()
        if self._way == "rate":
            self.sleepers.change("mail", rate_per_s=1_000)

    async def delivered(self, jobs):
        """Waits until `jobs` jobs are delivered, and returns the number of deliveries per database."""

        def accepted():
            return [each for each in self.receiver.arrivals if each.status == 204]

        await eventually(lambda: len(accepted()) >= jobs, f"{jobs} jobs of mail are delivered")
        return Counter(database_headers(accepted()))

    async def _hang(self, arrival):
        await self._repaired.wait()
        return await accept(arrival)

    async def _dawdle(self, arrival):
        await asyncio.sleep(SLOW_S)
        return await accept(arrival)


@pytest.fixture
async def mail(sleepers):
    async with Receiver() as receiver:
        yield Mail(sleepers, receiver)


@pytest.mark.long
@pytest.mark.parametrize("way", WAYS)
async def test_healthy_job_does_not_queue_behind_databases_with_only_held_back_jobs(sleepers, mail, several, way):
    await mail.configure(several("first", *HELD, "healthy"), way)
    await mail.insert("first", jobs=10)
    replica = await sleepers.start()
    await mail.held_back()
    await eventually(lambda: all(map(sleepers.proxy.of, sleepers.dbnames())), "each database has been visited")
    await sleepers.asleep(*HELD, "healthy")
    await mail.insert(*HELD)
    job, before = await sleepers.insert("healthy"), len(replica.events)

    for name in (*HELD, "healthy"):
        await sleepers.wake(name)
    await job.delivered()

    def events():
        return [(each["event"], each.get("database")) for each in replica.events[before:]]

    await eventually(lambda: ("database_awake", "healthy") in events(), "the waking is logged")
    earlier = events()[: events().index(("database_awake", "healthy"))]
    # Databases that are awake together with the healthy one do not delay it. A probe or a freed slot may let one more
    # database go first.
    assert len([name for event, name in earlier if event == "database_asleep" and name in HELD]) <= MAX_AWAKE, earlier


@pytest.mark.long
@pytest.mark.parametrize("way", long_except(WAYS[:-1], "breaker"))
async def test_databases_with_only_held_back_jobs_have_no_open_connection(sleepers, mail, several, way):
    await mail.configure(several(*HELD), way)
    await mail.start_with_a_job_in(HELD)

    await sleepers.asleep(*mail.without_a_request(HELD))


@pytest.mark.long
@pytest.mark.parametrize("way", long_except(WAYS, "breaker"))
async def test_held_back_jobs_are_delivered_after_recovery_without_a_wake_request_or_periodic_check(
    sleepers, mail, several, way
):
    await mail.configure(several(*HELD), way, retry_after_s=3)
    await mail.start_with_a_job_in(HELD)
    # One database stays awake for the in-flight request. A slow receiver does finish requests, so a second database has
    # a job claimed in advance for the slot, and the job of a third that has just woken may overtake that job.
    most_awake = 3 if way == "slow" else 1
    await eventually(
        lambda: sum(bool(sleepers.proxy.open(each)) for each in sleepers.dbnames()) <= most_awake, "they sleep"
    )

    mail.repair()

    assert await mail.delivered(len(HELD)) == dict.fromkeys(HELD, 1)


@pytest.mark.long
async def test_rate_limited_jobs_of_all_sleeping_databases_are_eventually_delivered(sleepers, mail, several):
    limited = {"url": mail.receiver.url(), "topics": ["mail.*"], "rate_per_s": 2}
    await sleepers.configure(several(*HELD), {"mail": limited}, database={"max_awake": MAX_AWAKE}, endpoints=None)
    await mail.insert(*HELD)
    await sleepers.start()
    assert await mail.delivered(len(HELD)) == dict.fromkeys(HELD, 1)


async def test_database_asleep_with_rate_limited_jobs_wakes_for_another_destinations_job(sleepers, mail, several):
    await mail.configure(several("north"), "rate")
    await mail.insert("north")
    await mail.start_with_a_job_in(["north"])
    await sleepers.asleep()

    await sleepers.deliver("north")

    assert len(mail.receiver.arrivals) == 1


@pytest.mark.long
async def test_database_with_an_in_flight_request_stays_awake_while_others_wake_and_sleep(sleepers, mail, several):
    others = [f"other{number}" for number in range(MAX_AWAKE + 1)]
    await mail.configure(several("sending", *others), "hanging")
    await mail.start_with_a_job_in(["sending"])
    jobs = [await sleepers.insert(name) for name in others]
    for name in others:
        await sleepers.wake(name)
    for job in jobs:
        await job.delivered()
    await sleepers.asleep(*others)
    assert sleepers.proxy.open(*sleepers.dbnames("sending"))

    mail.repair()

    await sleepers.asleep()
    assert await run(sleepers.dsns["sending"], "SELECT status, attempts FROM outbox.job") == [("done", 1)]


@pytest.mark.long
async def test_hanging_receiver_leaves_one_max_awake_slot_for_other_destinations(sleepers, mail, several):
    sending = HELD[:MAX_AWAKE]
    await mail.configure(several(*sending, "healthy"), "hanging", max_in_flight=64)
    await mail.start_with_a_job_in(sending)
    await mail.receiver.wait_arrived(MAX_AWAKE - 1)

    await sleepers.deliver("healthy")

    assert [each.ended for each in mail.receiver.arrivals] == [None] * (MAX_AWAKE - 1)
    mail.repair()
    assert await mail.delivered(MAX_AWAKE) == dict.fromkeys(sending, 1)


@pytest.mark.timed
@pytest.mark.timeout(300)
async def test_healthy_job_arrives_within_2_seconds_despite_100_databases_with_held_back_jobs(sleepers, mail, several):
    held = [f"held{number}" for number in range(100)]
    await mail.configure(several(*held, "healthy"), "breaker")
    await sleepers.start()
    await eventually(lambda: all(map(sleepers.proxy.of, sleepers.dbnames())), "each database has been visited")
    # The first database that wakes connects to all others to read their pauses, which would count as a read below.
    job = await sleepers.insert("healthy")
    await sleepers.wake("healthy")
    await job.delivered()
    await sleepers.asleep()
    await mail.insert(*held)
    before = len(sleepers.proxy.links)
    for name in held:
        await sleepers.wake(name)
    await mail.held_back()
    wanted = set(sleepers.dbnames(*held))
    await eventually(lambda: wanted <= {link.dbname for link in sleepers.proxy.links[before:]}, "each was read")

    for _ in range(3):
        job, asked_s = await sleepers.insert("healthy"), time.monotonic()
        await sleepers.wake("healthy")
        assert (await job.delivered()).started - asked_s < 2
        await sleepers.asleep("healthy")
