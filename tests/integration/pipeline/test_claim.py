"""When the claimer claims, for which destinations, how many jobs, and when it asks producers for NOTIFYs."""

import asyncio
import math
import random
import time
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass, field

import psycopg
import pytest

from relay.database.store.jobs import Store
from relay.model.claim import START, Capacity, FirstDue, Limit
from relay.model.delivery import Job, Settlement
from relay.model.destination import Destination
from relay.pipeline.claim import Claimer
from relay.pipeline.flag import IdleFlag
from relay.pipeline.search import WIDEST
from tests.conftest import Connection
from tests.integration.pipeline.stage import MIB, insert, insert_retries, statuses

POLL_S = 600.0


@dataclass
class Harness:
    """A claimer with a dispatcher that only keeps the jobs; `free` and `mail_free` are its free slots."""

    store: Store
    free: int = 8
    budget_bytes: int = 64 * MIB
    mail_free: int = 0
    retries_free: int = 1_000
    held: dict[str, int] = field(default_factory=dict)
    jobs: list[Job] = field(default_factory=list)
    more: dict[str, bool] = field(default_factory=dict)
    limits: dict[str, Limit | None] = field(default_factory=dict)
    names: Sequence[str] = ("shop", "mail")
    #: The limit of jobs of `shop` in flight for the whole fleet.
    total: int | None = None
    #: The destinations that a claim was considered for, in order.
    asked: list[str] = field(default_factory=list)
    woken: Counter[str] = field(default_factory=Counter)

    def __post_init__(self) -> None:
        self.flag = IdleFlag(self.store, notify=True, hears=lambda: True)
        self.claimer = Claimer(
            self.store,
            [
                Destination(name, "http://127.0.0.1/", max_in_flight_total=self.total if name == "shop" else None)
                for name in self.names
            ],
            dispatcher=self,
            on_claimed=self._keep,
            wake_loop=lambda name: self.woken.update([name]),
            flag=self.flag,
            poll_s=POLL_S,
            rng=random.Random(1),
        )

    def capacity(self, name: str) -> Capacity:
        self.asked.append(name)
        free = min(self.free, self.total or self.free) if name == "shop" else self.mail_free
        return Capacity(free, min(free, self.retries_free))

    def bytes_held(self, name: str) -> int:
        return self.held.get(name, 0)

    def bytes_left(self) -> int:
        return self.budget_bytes - sum(self.held.values())

    def report_backlog(self, name: str, *, more: bool, retries: bool, limit: Limit | None) -> None:
        self.more[name] = more or retries
        self.limits[name] = limit

    def _keep(self, jobs: Sequence[Job], _since_s: float) -> None:
        self.jobs += jobs
        self.free -= len(jobs)

    async def scout(self) -> None:
        """Scouts once, with a fast result."""
        first_due, _ = await self.store.first_due()
        self.claimer.on_scouted(first_due, took_s=0.0, pause_s=POLL_S)

    async def claim(self) -> list[Job]:
        """Claims for `shop` at once. Returns the claimed jobs."""
        before = len(self.jobs)
        self.claimer.wake("shop")
        await self.claimer.step()
        return self.jobs[before:]


@pytest.fixture
def harness(store: Store) -> Harness:
    """A claimer on the emptied database."""
    return Harness(store)


async def flag_raised(connection: Connection) -> bool:
    """Whether the idle flag, which the producers' trigger reads, is raised."""
    cursor = await connection.execute("SELECT pg_sequence_last_value('outbox.idle') > 0")
    [[raised]] = await cursor.fetchall()
    return bool(raised)


async def lock_is_awaited(connection: Connection) -> bool:
    """Whether a session waits for a lock."""
    cursor = await connection.execute("SELECT EXISTS (SELECT FROM pg_locks WHERE NOT granted)")
    [[awaited]] = await cursor.fetchall()
    return bool(awaited)


async def test_a_claim_fills_the_free_slots_and_reports_a_backlog(harness: Harness, connection: Connection) -> None:
    await insert(connection, 10)
    assert len(await harness.claim()) == 8
    assert harness.more == {"shop": True}
    harness.free = 8
    assert len(await harness.claim()) == 2
    assert harness.more == {"shop": False}
    assert await statuses(connection) == ["running"] * 10


async def test_new_jobs_are_found_behind_any_number_of_due_retries(harness: Harness, connection: Connection) -> None:
    harness.free, harness.retries_free = 8, 6
    await insert_retries(connection, 5_000)
    await insert(connection, 1)
    assert sorted(each.is_retry for each in await harness.claim()) == [False] + [True] * 6
    # The free slot is left to first attempts, which are polled as usual; the dispatcher wakes the claimer for retries.
    assert harness.more == {"shop": True}
    assert harness.claimer._schedules["shop"].pause_s == pytest.approx(0.005)
    harness.retries_free = 0
    assert await harness.claim() == []
    await insert(connection, 1)
    assert [each.is_retry for each in await harness.claim()] == [False]


async def test_every_third_claim_of_one_job_takes_a_retry_first(harness: Harness, connection: Connection) -> None:
    await insert_retries(connection, 50)
    await insert(connection, 50)
    kinds = []
    for _ in range(30):
        harness.free = 1
        kinds += [each.is_retry for each in await harness.claim()]
    assert kinds == [False, False, True] * 10


async def test_retries_or_first_attempts_alone_take_every_slot(harness: Harness, connection: Connection) -> None:
    await insert_retries(connection, 20)
    assert [each.is_retry for each in await harness.claim()] == [True] * 8
    await insert(connection, 20)
    harness.free, harness.retries_free = 8, 0
    assert [each.is_retry for each in await harness.claim()] == [False] * 8


async def test_a_holder_that_is_a_retry_counts_as_one(harness: Harness, connection: Connection) -> None:
    """Even if a later job of its lane, which is a first attempt, made the claim find it."""
    await insert_retries(connection, 4)
    await connection.execute("UPDATE outbox.job SET entity_key = 'lane-' || id")
    await connection.execute(
        "INSERT INTO outbox.job (topic, destination, entity_key, payload)"
        " SELECT 't', 'shop', 'lane-' || id, '{}' FROM outbox.job"
    )
    harness.free, harness.retries_free = 8, 3
    assert [each.id for each in await harness.claim()] == [1, 2, 3]
    assert await statuses(connection) == ["running"] * 3 + ["pending"] + ["blocked"] * 4


async def test_a_burst_of_one_entity_is_blocked_in_a_few_claims(harness: Harness, connection: Connection) -> None:
    burst = 10_000
    await insert(connection, burst, "hot")
    await insert(connection, harness.free, "fresh-{n}")
    steps = 0
    while harness.free:
        # Each step asks for the next one at once.
        assert await harness.claimer.step() == 0.0 or not harness.free
        steps += 1
    assert [each.entity_key for each in harness.jobs] == ["hot", *(f"fresh-{n}" for n in range(1, 8))]
    assert steps <= math.log2(WIDEST / 8) + burst / WIDEST + 1
    # From now on the burst costs nothing.
    harness.free = 8
    assert [each.entity_key for each in await harness.claim()] == ["fresh-8"]
    assert set((await statuses(connection))[1:burst]) == {"blocked"}


@pytest.fixture
async def locked_lane(connection: Connection, database: str) -> AsyncIterator[None]:
    """Five hundred jobs of an entity whose first job another session has locked, and one job behind them."""
    await insert(connection, 500, "locked")
    await insert(connection, 1)
    async with await psycopg.AsyncConnection.connect(database) as other:
        await other.execute("SELECT FROM outbox.job WHERE id = 1 FOR UPDATE")
        yield


@pytest.mark.usefixtures("locked_lane")
async def test_a_locked_lane_does_not_hide_the_due_job_behind_it(harness: Harness) -> None:
    for _ in range(10):
        await harness.claimer.step()
    assert [each.id for each in harness.jobs] == [501]


async def test_payloads_beyond_the_budget_are_not_claimed(store: Store, connection: Connection) -> None:
    harness = Harness(store, budget_bytes=4 * MIB)
    await connection.execute(
        "INSERT INTO outbox.job (topic, destination, body, content_type)"
        " SELECT 't', 'shop', decode(repeat('00', 900000), 'hex'), 'x/y' FROM generate_series(1, 4)"
    )
    # A single destination gets half of the budget; the rest is kept for the next claim.
    assert [each.id for each in await harness.claim()] == [1, 2]
    assert harness.limits["shop"] == "payload"


async def test_a_destination_that_uses_up_the_budget_delays_no_other(store: Store, connection: Connection) -> None:
    harness = Harness(store, budget_bytes=4 * MIB, mail_free=8, held={"shop": 4 * MIB})
    await connection.execute(
        "INSERT INTO outbox.job (topic, destination, payload)"
        " SELECT 't', name, '{}' FROM unnest('{shop,mail}'::text[]) name"
    )
    await harness.claim()
    harness.claimer.wake("mail")
    await harness.claimer.step()
    assert [each.destination for each in harness.jobs] == ["mail"]
    assert harness.limits == {"shop": "payload", "mail": None}


async def test_no_destination_starves_its_least_urgent_jobs(store: Store, connection: Connection) -> None:
    """Fails if turns are counted for all destinations together: of two claimed in turn, one never has its eighth."""
    harness = Harness(store, free=1, mail_free=1)
    await connection.execute(
        "INSERT INTO outbox.job (topic, destination, payload, priority)"
        " SELECT 't', name, '{}', priority FROM unnest('{shop,mail}'::text[]) name, unnest('{0,3}'::int[]) priority,"
        " generate_series(1, 20)"
    )
    for _ in range(16):
        for name in ("shop", "mail"):
            harness.free, harness.mail_free = int(name == "shop"), int(name == "mail")
            harness.claimer.wake(name)
            await harness.claimer.step()
    row = await (
        await connection.execute(
            "SELECT count(DISTINCT destination) FROM outbox.job WHERE priority = 3 AND status = 'running'"
        )
    ).fetchone()
    assert row == (2,)


async def test_the_pause_doubles_while_claims_find_nothing(harness: Harness) -> None:
    pauses = []
    harness.claimer.wake("shop")
    for _ in range(6):
        schedule = harness.claimer._schedules["shop"]
        schedule.next_claim_s = 0.0
        await harness.claimer.step()
        pauses.append(schedule.pause_s)
    assert pauses == [pytest.approx(0.010 * 2**n) for n in range(6)]
    harness.claimer.wake("shop")
    assert harness.woken["claim"] == 2
    await harness.claimer.step()
    assert schedule.pause_s == pytest.approx(0.010)


async def test_announced_jobs_need_no_second_claim(harness: Harness, connection: Connection) -> None:
    await harness.claim()
    harness.flag._raised_s -= 1.0
    await insert(connection, 1)
    assert len(await harness.claim()) == 1
    assert harness.claimer._schedules["shop"].next_claim_s == math.inf
    # Too many NOTIFYs may have made another replica lower the flag.
    for _ in range(201):
        harness.claimer.on_notify("mail")
    harness.flag._crowded_s -= 1.0
    await insert(connection, 1)
    assert len(await harness.claim()) == 1
    assert harness.claimer._schedules["shop"].next_claim_s < math.inf


@pytest.mark.usefixtures("locked_lane")
async def test_claims_go_on_while_a_due_job_waits_for_a_locked_lane(harness: Harness, connection: Connection) -> None:
    await connection.execute("DELETE FROM outbox.job WHERE id > 2")
    await harness.claim()
    harness.flag._raised_s -= 1.0
    for _ in range(3):
        assert await harness.claim() == []
        assert harness.claimer._schedules["shop"].next_claim_s < math.inf


async def test_a_long_claim_follows_a_short_one_that_leaves_due_jobs(harness: Harness, connection: Connection) -> None:
    await rest(harness)
    for due, found in ((1, 1), (6, 4), (0, 2)):
        await insert(connection, due)
        harness.claimer._slowness.until_s = 0.0
        assert len(await harness.claim()) == found
    assert harness.claimer._schedules["shop"].next_claim_s == math.inf


async def test_a_short_claim_ends_the_backlog_of_retries(harness: Harness, connection: Connection) -> None:
    harness.free, harness.retries_free = 64, 0
    await harness.claim()
    harness.flag._raised_s -= 1.0
    await insert_retries(connection, 1)
    assert await harness.claim() == []
    assert harness.more["shop"]
    harness.retries_free = 64
    harness.claimer._slowness.until_s = 0.0
    assert len(await harness.claim()) == 1
    assert not harness.more["shop"]


async def rest(harness: Harness) -> None:
    """Claims until the next claim for `shop` is a short one."""
    harness.free = 64
    await harness.claim()
    harness.flag._raised_s -= 1.0
    await harness.claim()
    assert harness.claimer._schedules["shop"].next_claim_s == math.inf
    harness.claimer._slowness.until_s = 0.0


@pytest.mark.parametrize("claim", ["long", "short"])
async def test_a_destination_put_back_during_a_claim_is_claimed_for(
    harness: Harness, connection: Connection, database: str, claim: str
) -> None:
    if claim == "short":
        await rest(harness)
    async with await psycopg.AsyncConnection.connect(database) as other:
        await other.execute("LOCK TABLE outbox.job IN ACCESS EXCLUSIVE MODE")
        claiming = asyncio.create_task(harness.claim())
        while not await lock_is_awaited(connection):
            await asyncio.sleep(0)
        harness.claimer.configure([])
        harness.claimer.configure([Destination("shop", "http://127.0.0.1/")])
    assert await claiming == []
    await insert(connection, 1)
    await harness.claimer.step()
    assert [each.id for each in harness.jobs] == [1]


async def test_slow_claims_at_a_low_rate_are_long_and_find_late_commits(
    harness: Harness, connection: Connection
) -> None:
    await rest(harness)
    harness.claimer._slowness.until_s = math.inf
    search = harness.claimer._schedules["shop"].search
    long_claims = search._turn
    await insert(connection, 1)
    assert [each.id for each in await harness.claim()] == [1]
    await insert(connection, 1)
    await connection.execute("UPDATE outbox.job SET run_at = now() - interval '1.5 s' WHERE id = 2")
    assert [each.id for each in await harness.claim()] == [2]
    assert search._turn == long_claims + 2


async def test_a_notify_without_a_destination_wakes_the_scout(harness: Harness) -> None:
    harness.claimer.on_notify("")
    assert harness.woken == {"scout": 1}


async def test_a_notify_during_a_claim_causes_another_at_once(harness: Harness, connection: Connection) -> None:
    """The claim may have begun before the commit of the job."""
    async with connection.transaction():
        await connection.execute("LOCK TABLE outbox.job IN ACCESS EXCLUSIVE MODE")
        harness.claimer.wake("shop")
        step = asyncio.create_task(harness.claimer.step())
        while not await lock_is_awaited(connection):
            await asyncio.sleep(0)
        harness.claimer.on_notify("shop")
    assert await step == harness.claimer._schedules["shop"].next_claim_s == 0.0
    await harness.claimer.step()
    assert harness.claimer._schedules["shop"].next_claim_s > 0.0


async def test_a_claim_takes_fifty_destinations_and_woken_ones_first(store: Store) -> None:
    names = [f"{number:03}" for number in range(120)]
    harness = Harness(store, names=names, mail_free=1)
    for asked in (50, 50, 20, 0):
        before = len(harness.asked)
        await harness.claimer.step()
        assert len(harness.asked) == before + asked
    assert set(harness.asked) == set(names)
    harness.claimer.wake("119")
    harness.asked.clear()
    await harness.claimer.step()
    assert harness.asked[0] == "119"


async def test_a_destination_that_is_not_served_wakes_nothing(harness: Harness, connection: Connection) -> None:
    await harness.claim()
    schedule = harness.claimer._schedules["shop"]
    before_s = schedule.next_claim_s
    harness.claimer.wake("unknown")
    assert schedule.next_claim_s == before_s
    assert await statuses(connection) == []


async def test_the_idle_flag_is_raised_once_a_claim_finds_nothing(harness: Harness, connection: Connection) -> None:
    await insert(connection, 1)
    assert len(await harness.claim()) == 1
    assert not await flag_raised(connection)
    assert await harness.claim() == []
    assert await flag_raised(connection)


async def test_too_many_notifies_lower_the_flag_until_nothing_is_found(
    harness: Harness, connection: Connection
) -> None:
    await harness.claim()
    assert await flag_raised(connection)
    await insert(connection, 1)
    for _ in range(1_000):
        harness.claimer.on_notify("shop")
    assert len(await harness.claim()) == 1
    assert not await flag_raised(connection)
    await harness.claim()
    assert await flag_raised(connection)


async def test_a_few_notifies_leave_the_flag_raised(harness: Harness, connection: Connection) -> None:
    await harness.claim()
    await insert(connection, 1)
    harness.claimer.on_notify("shop")
    assert len(await harness.claim()) == 1
    assert await flag_raised(connection)


async def claim_until_all_rest(harness: Harness) -> None:
    """Claims until no destination has a next claim."""
    for name, schedule in harness.claimer._schedules.items():
        while schedule.next_claim_s < math.inf:
            schedule.next_claim_s, harness.mail_free = 0.0, 8
            await harness.claimer.step()
            assert not harness.jobs, name


async def commit_late(connection: Connection) -> None:
    """Inserts a job that has been due for a minute, as a long transaction does."""
    await connection.execute("SET session_replication_role = replica")
    await connection.execute(
        "INSERT INTO outbox.job (topic, destination, payload, run_at, created_at)"
        " VALUES ('t', 'shop', '{}', now() - interval '1 minute', now() - interval '1 minute')"
    )
    await connection.execute("SET session_replication_role = origin")


async def test_while_claims_are_fast_the_next_one_finds_a_late_commit(harness: Harness, connection: Connection) -> None:
    await insert(connection, 1)
    await harness.claim()
    # However slow this machine was just now.
    harness.claimer._slowness.until_s = 0.0
    await commit_late(connection)
    assert [each.id for each in await harness.claim()] == [2]


async def test_a_late_commit_is_found_when_a_backlog_ends(harness: Harness, connection: Connection) -> None:
    await insert(connection, 10)
    await harness.claim()
    await harness.scout()
    await commit_late(connection)
    harness.free = 8
    harness.claimer._slowness.until_s = 0.0
    await harness.claim()
    harness.claimer._slowness.until_s = 0.0
    await harness.claimer.step()
    assert len(harness.jobs) == 11


async def test_rare_claims_from_a_backlog_take_a_late_commit_first(harness: Harness, connection: Connection) -> None:
    await insert(connection, 10)
    await harness.claim()
    await harness.scout()
    await commit_late(connection)
    harness.free = 1
    harness.claimer._slowness.until_s = 0.0
    harness.claimer._schedules["shop"].search._began_s -= 1.0
    assert [each.id for each in await harness.claim()] == [11]


async def claim_slowly(harness: Harness, database: str) -> list[Job]:
    """Claims while a lock delays the statement."""
    async with await psycopg.AsyncConnection.connect(database) as other:
        await other.execute("LOCK TABLE outbox.destination IN ACCESS EXCLUSIVE MODE")
        claim = asyncio.create_task(harness.claim())
        while not await lock_is_awaited(other):
            pass
        # Long enough to count as slow.
        await other.execute("SELECT pg_sleep(0.05)")
        await other.commit()
    return await claim


async def test_after_a_slow_claim_only_the_scout_finds_a_late_commit(
    harness: Harness, connection: Connection, database: str
) -> None:
    await insert(connection, 1)
    assert [each.id for each in await claim_slowly(harness, database)] == [1]

    await commit_late(connection)
    await insert(connection, 1)
    assert [each.id for each in await harness.claim()] == [3]
    await harness.scout()
    assert [each.id for each in await harness.claim()] == [2]


async def test_a_slow_scout_makes_claims_slow_until_its_next_poll(harness: Harness, connection: Connection) -> None:
    await insert(connection, 1)
    await harness.claim()
    harness.claimer._slowness.until_s = 0.0
    harness.claimer.on_scouted([], took_s=0.5, pause_s=10.0)
    assert harness.claimer._slowness.until_s > time.monotonic() + 10.0
    await commit_late(connection)
    assert await harness.claim() == []


async def test_claims_without_result_stop_until_the_scout_finds_a_job(harness: Harness, connection: Connection) -> None:
    await claim_until_all_rest(harness)
    harness.asked.clear()
    await harness.claimer.step()
    assert harness.asked == []
    await harness.scout()
    assert harness.claimer._schedules["shop"].next_claim_s == math.inf
    await insert(connection, 1)
    woken = harness.woken["claim"]
    await harness.scout()
    assert harness.woken["claim"] == woken + 1
    await harness.claimer.step()
    assert [each.id for each in harness.jobs] == [1]


async def test_the_scout_wakes_no_destination_without_free_capacity(harness: Harness, connection: Connection) -> None:
    await insert(connection, 10)
    assert len(await harness.claim()) == 8
    harness.free = 1
    before_s = harness.claimer._schedules["shop"].next_claim_s
    await harness.scout()
    assert harness.claimer._schedules["shop"].next_claim_s == before_s


async def test_without_notifies_the_scout_takes_over_after_50_ms(harness: Harness, connection: Connection) -> None:
    harness.mail_free = 1
    await harness.claim()
    assert not harness.flag.lowered
    for _ in range(1_000):
        harness.claimer.on_notify("shop")
    await insert(connection, 1)
    await harness.claim()
    assert harness.flag.lowered
    assert harness.woken["scout"] == 1
    for _ in range(4):
        await insert(connection, 1)
        # The scout reports a job, but another replica claims it first.
        harness.claimer.on_scouted([FirstDue("mail", 1, retries=False, before=START)], took_s=0.0, pause_s=POLL_S)
        await harness.claim()
    assert harness.claimer._schedules["mail"].next_claim_s == math.inf


async def test_a_claim_follows_soon_while_others_use_the_limit(
    store: Store, other_store: Store, connection: Connection
) -> None:
    await insert(connection, 5)
    harness, other = Harness(store, total=2), Harness(other_store, total=2)
    running = await other.claim()
    assert len(running) == 2
    for _ in range(5):
        assert await harness.claim() == []
        assert harness.limits["shop"] == "total"
        assert harness.claimer._schedules["shop"].next_claim_s <= time.monotonic() + 0.05
    await other_store.settle([Settlement(each, "done") for each in running])
    assert len(await harness.claim()) == 2
    # Its own slots are full, so it waits for one of them.
    assert harness.claimer._schedules["shop"].next_claim_s > time.monotonic() + 1


async def test_one_step_claims_for_limited_and_other_destinations(store: Store, connection: Connection) -> None:
    await insert(connection, 3)
    await connection.execute("INSERT INTO outbox.job (topic, destination, payload) VALUES ('t', 'mail', '{}')")
    harness = Harness(store, mail_free=8, total=1)
    assert sorted(each.destination for each in await harness.claim()) == ["mail", "shop"]


async def test_destinations_without_a_next_claim_cost_a_step_nothing(store: Store) -> None:
    async def step_us(names: int) -> float:
        claimer = Harness(store, names=[f"d{n}" for n in range(names)], free=8, mail_free=8).claimer
        while await claimer.step() == 0.0:  # until none has a next claim
            pass
        tries = []
        for _ in range(5):
            began_s = time.process_time()
            for _ in range(100):
                await claimer.step()
            tries.append((time.process_time() - began_s) * 1e4)
        return min(tries)

    assert await step_us(2_000) < 10 * await step_us(10)
