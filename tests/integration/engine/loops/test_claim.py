"""The claimer and its policy against a real database. The policy's unit tests are in tests/unit/engine."""

import math
from collections.abc import AsyncIterator, Sequence
from dataclasses import replace

import psycopg
import pytest

from relay.engine.claim.loops import Claimer
from relay.engine.claim.search import MAX_BATCH_SIZE
from relay.model.delivery import Job, Settlement
from tests.support.engine.policy import MAIL, SHOP, PolicyHarness
from tests.support.engine.stage import insert, insert_retries, statuses
from tests.support.engine.store import Store
from tests.support.queries import SMALL_IDS_SQL, Connection

LIMITED = replace(SHOP, max_in_flight_total=2)


class ClaimLoop(PolicyHarness):
    """A claimer that collects jobs without delivering them.

    Each claimed job occupies one of the `free` slots. The policy's clock is frozen.
    """

    def __init__(self, store: Store, *destinations, **surroundings) -> None:
        super().__init__(destinations or (SHOP,), **surroundings)
        self.jobs: list[Job] = []
        self.claimer = Claimer(store, self.policy, on_claimed=self._keep)
        self._store = store

    def _keep(self, jobs: Sequence[Job], _since_s: float) -> None:
        self.jobs += jobs
        self.free -= len(jobs)

    async def claim(self) -> list[Job]:
        """Runs a claim for `shop` immediately and returns the claimed jobs."""
        before = len(self.jobs)
        self.policy.wake("shop")
        await self.claimer.step()
        return self.jobs[before:]

    async def poll(self) -> None:
        """Runs the poll query and passes its result to the policy, with a reported duration of zero."""
        first_due, next_due_s = await self._store.first_due()
        self.policy.on_polled(first_due, next_due_s=next_due_s, took_s=0.0)


@pytest.fixture
def claim_loop(store: Store) -> ClaimLoop:
    """A claim loop on an empty database."""
    return ClaimLoop(store)


async def test_claim_fills_the_free_slots_and_reports_a_backlog(claim_loop: ClaimLoop, connection: Connection) -> None:
    await insert(connection, 10)
    assert len(await claim_loop.claim()) == 8
    assert claim_loop.more == {"shop": True}
    claim_loop.free = 8
    assert len(await claim_loop.claim()) == 2
    assert claim_loop.more == {"shop": False}
    assert await statuses(connection) == ["running"] * 10


async def test_new_jobs_are_claimed_despite_a_large_backlog_of_due_retries(
    claim_loop: ClaimLoop, connection: Connection
) -> None:
    claim_loop.free, claim_loop.retries_free = 8, 6
    await insert_retries(connection, 5_000)
    await insert(connection, 1)
    assert sorted(each.is_retry for each in await claim_loop.claim()) == [False] + [True] * 6
    # The remaining slot is reserved for first attempts, so the next claim follows after the usual 5 ms. The dispatcher
    # triggers a claim when it has room for more retries.
    assert claim_loop.more == {"shop": True}
    assert claim_loop.policy.next_claim_in_s() == pytest.approx(0.005, rel=0.11)
    claim_loop.retries_free = 0
    assert await claim_loop.claim() == []
    await insert(connection, 1)
    assert [each.is_retry for each in await claim_loop.claim()] == [False]


async def test_every_third_claim_prefers_a_retry_when_only_one_slot_is_free(
    claim_loop: ClaimLoop, connection: Connection
) -> None:
    await insert_retries(connection, 50)
    await insert(connection, 50)
    kinds = []
    for _ in range(30):
        claim_loop.free = 1
        kinds += [each.is_retry for each in await claim_loop.claim()]
    assert kinds == [False, False, True] * 10


async def test_claim_can_fill_all_slots_with_only_retries_or_only_first_attempts(
    claim_loop: ClaimLoop, connection: Connection
) -> None:
    await insert_retries(connection, 20)
    assert [each.is_retry for each in await claim_loop.claim()] == [True] * 8
    await insert(connection, 20)
    claim_loop.free, claim_loop.retries_free = 8, 0
    assert [each.is_retry for each in await claim_loop.claim()] == [False] * 8


async def test_retry_at_the_head_of_its_lane_counts_toward_the_retry_limit(
    claim_loop: ClaimLoop, connection: Connection
) -> None:
    """The limit applies even if the claim reached the retry through a later first attempt in the same lane."""
    await insert_retries(connection, 4)
    await connection.execute("UPDATE outbox.job SET entity_key = 'lane-' || id")
    await connection.execute(
        "INSERT INTO outbox.job (topic, destination, entity_key, payload)"
        " SELECT 't', 'shop', 'lane-' || id, '{}' FROM outbox.job"
    )
    claim_loop.free, claim_loop.retries_free = 8, 3
    assert [each.id for each in await claim_loop.claim()] == [1, 2, 3]
    assert await statuses(connection) == ["running"] * 3 + ["pending"] + ["blocked"] * 4


async def test_burst_of_10000_jobs_for_one_entity_is_marked_blocked_in_a_few_claims(
    claim_loop: ClaimLoop, connection: Connection
) -> None:
    burst = 10_000
    await insert(connection, burst, "hot")
    await insert(connection, claim_loop.free, "fresh-{n}")
    steps = 0
    while claim_loop.free:
        # While slots are free, each step schedules the next step immediately.
        assert await claim_loop.claimer.step() == 0.0 or not claim_loop.free
        steps += 1
    assert [each.entity_key for each in claim_loop.jobs] == ["hot", *(f"fresh-{n}" for n in range(1, 8))]
    assert steps <= math.log2(MAX_BATCH_SIZE / 8) + burst / MAX_BATCH_SIZE + 1
    # Later claims do not scan the burst, because its jobs are now blocked.
    claim_loop.free = 8
    assert [each.entity_key for each in await claim_loop.claim()] == ["fresh-8"]
    assert set((await statuses(connection))[1:burst]) == {"blocked"}


@pytest.fixture
async def locked_lane(connection: Connection, database: str) -> AsyncIterator[None]:
    """Inserts 500 jobs for one entity and then an unordered job. Another session locks the entity's first job."""
    await insert(connection, 500, "locked")
    await insert(connection, 1)
    async with await psycopg.AsyncConnection.connect(database) as other:
        await other.execute("SELECT FROM outbox.job WHERE id = 1 FOR UPDATE")
        yield


@pytest.mark.usefixtures("locked_lane")
async def test_locked_lane_does_not_prevent_claiming_a_later_unordered_job(claim_loop: ClaimLoop) -> None:
    for _ in range(10):
        await claim_loop.claimer.step()
    assert [each.id for each in claim_loop.jobs] == [501]


@pytest.mark.usefixtures("locked_lane")
async def test_claims_stay_scheduled_while_a_due_job_waits_for_a_locked_lane(
    claim_loop: ClaimLoop, connection: Connection
) -> None:
    await connection.execute("DELETE FROM outbox.job WHERE id > 2")
    claim_loop.announce()
    for _ in range(3):
        assert await claim_loop.claim() == []
        assert claim_loop.policy.next_claim_in_s() < math.inf


async def test_batch_claim_picks_up_the_due_jobs_left_by_a_fast_claim(
    claim_loop: ClaimLoop, connection: Connection
) -> None:
    claim_loop.free = 64
    claim_loop.announce()
    await claim_loop.claim()
    for due, found in ((1, 1), (33, 31), (0, 2)):
        await insert(connection, due)
        assert len(await claim_loop.claim()) == found
    assert claim_loop.policy.next_claim_in_s() == math.inf


async def commit_late(connection: Connection) -> None:
    """Inserts a job that became due a minute ago, as if a long transaction had just committed."""
    await connection.execute("SET session_replication_role = replica")
    await connection.execute(
        "INSERT INTO outbox.job (topic, destination, payload, run_at, created_at)"
        " VALUES ('t', 'shop', '{}', now() - interval '1 minute', now() - interval '1 minute')"
    )
    await connection.execute("SET session_replication_role = origin")
    # A backdated job in the replica role looks replicated, which would advance the next id to the clock.
    await connection.execute(SMALL_IDS_SQL)


async def test_late_committed_job_is_claimed_when_a_backlog_ends(claim_loop: ClaimLoop, connection: Connection) -> None:
    await insert(connection, 10)
    await claim_loop.claim()
    await claim_loop.poll()
    await commit_late(connection)
    claim_loop.free = 8
    assert [each.id for each in await claim_loop.claim()] == [9, 10]
    await claim_loop.claimer.step()
    assert len(claim_loop.jobs) == 11


async def test_poller_finds_a_late_committed_job_while_vacuum_is_blocked(
    claim_loop: ClaimLoop, connection: Connection
) -> None:
    claim_loop.unremovable_rows = 10_000
    await insert(connection, 1)
    assert [each.id for each in await claim_loop.claim()] == [1]
    await commit_late(connection)
    await insert(connection, 1)
    assert [each.id for each in await claim_loop.claim()] == [3]
    await claim_loop.poll()
    assert [each.id for each in await claim_loop.claim()] == [2]


async def test_claim_is_retried_soon_while_another_replica_uses_up_max_in_flight_total(
    store: Store, other_store: Store, connection: Connection
) -> None:
    await insert(connection, 5)
    claim_loop, other = ClaimLoop(store, LIMITED), ClaimLoop(other_store, LIMITED)
    running = await other.claim()
    assert len(running) == 2
    assert await claim_loop.claim() == []
    assert claim_loop.limits["shop"] == "total"
    assert claim_loop.policy.next_claim_in_s() <= 0.05
    await other_store.settle([Settlement(each, "done") for each in running])
    assert len(await claim_loop.claim()) == 2
    # This replica now occupies all allowed slots itself, and a finished request will wake it, so it need not retry
    # soon.
    assert claim_loop.policy.next_claim_in_s() == claim_loop.poll_s


async def test_one_claimer_step_serves_destinations_with_and_without_max_in_flight_total(
    store: Store, connection: Connection
) -> None:
    await insert(connection, 3)
    await connection.execute("INSERT INTO outbox.job (topic, destination, payload) VALUES ('t', 'mail', '{}')")
    claim_loop = ClaimLoop(store, LIMITED, MAIL)
    assert [each.destination for each in await claim_loop.claim()] == ["mail", "shop", "shop"]
