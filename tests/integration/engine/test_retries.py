"""Retry scheduling in the database: what a failure stores in a job's row, and which retries a delivery expedites.

An early try is an extra retry before the planned attempt. It does not count toward `max_attempts`.
"""

import math
import time
from dataclasses import replace

import pytest

from relay.database.statements import SQL
from relay.engine.deliver.outcome import decide_outcome
from relay.engine.retries.recovery import MAX_DUE_RETRIES, RetryCursor
from relay.engine.retries.scheduler import RetryHistory, RetryScheduler, expedite_parameters
from relay.model.delivery import NO_RECENT_RESULTS, FailureMode, RecentResults, Settlement
from relay.model.destination import Destination, RetryPolicy
from tests.support.databases import connected
from tests.support.engine.plan import buffers
from tests.support.failure_scenarios import Reply, to_send_result
from tests.support.queries import rows, value
from tests.support.retries import insert_planned, insert_waiting

SHOP = Destination("shop", "http://127.0.0.1:1/")
PLAN = "SELECT status, attempts, planned_at FROM outbox.job ORDER BY id"
DUE = "SELECT id FROM outbox.job WHERE status = 'pending' AND run_at <= now() ORDER BY id"
DUE_IN_S = "SELECT date_part('epoch', j.run_at - max(a.failed_at)) FROM outbox.job j, outbox.attempt a GROUP BY j.id"


class Relay:
    """A replica without HTTP: it classifies simulated responses, settles the jobs and schedules their retries."""

    def __init__(self, store, connection, *, destination=SHOP, sleeps=False, until_idle=False):
        self.store, self.connection, self.destination = store, connection, destination
        self.memory = RetryHistory()
        self.retries = RetryScheduler(
            store.database,
            self.memory,
            database_name="",
            can_sleep=sleeps,
            until_idle=until_idle,
            get_destination=lambda _name: self.destination,
            wake_loop=bool,
            on_due=bool,
        )

    async def claim(self, id_):
        await self.connection.execute("UPDATE outbox.job SET run_at = least(run_at, now()) WHERE id = %s", [id_])
        jobs, _ = await self.store.claim_fast("shop", batch_size=1)
        assert [job.id for job in jobs] == [id_]
        return jobs[0]

    async def send(self, id_, status, retry_after_s=None, observed=NO_RECENT_RESULTS):
        result, job = to_send_result(Reply(status, retry_after_s)), await self.claim(id_)
        ended = decide_outcome(
            job, result, self.destination, duration_s=0.1, jitter=0.0, now_epoch_s=0.0, recent=observed
        )
        settlement = self.retries.schedule_early_try(ended.settlement, self.destination)
        await self.store.settle([settlement])
        self.retries.on_settled([settlement], {})

    async def recover(self):
        """Runs the pending recovery scans, which expedite waiting retries. Returns the ids of the due jobs."""
        while self.retries.is_busy:
            await self.retries.step()
        return [id_ for (id_,) in await rows(self.connection, DUE)]


@pytest.fixture
def relay(store, connection):
    return Relay(store, connection)


# How an early try changes a job's row


@pytest.mark.parametrize("role", ["plain", "hostile"], indirect=True)
@pytest.mark.parametrize("status", [500, 503, 410, 422])
async def test_failed_early_try_changes_neither_attempts_nor_planned_at(relay, connection, status):
    relay.destination = replace(SHOP, permanent_statuses=frozenset({422}))
    [job] = await insert_planned(connection, attempts=11)
    before = await rows(connection, PLAN)

    await relay.send(job, status)

    assert await rows(connection, PLAN) == before


async def test_http_429_that_does_not_count_as_an_attempt_leaves_planned_at_unchanged(relay, connection):
    [job] = await insert_planned(connection)
    before = await rows(connection, PLAN)

    await relay.send(job, 429, observed=RecentResults(recovered_from=frozenset({FailureMode(429)})))

    assert (await rows(connection, PLAN), await value(connection, DUE_IN_S)) == (before, 5)


async def test_released_early_try_is_due_again_and_keeps_planned_at(relay, connection):
    [job] = await insert_planned(connection)
    before = await rows(connection, PLAN)

    await relay.store.settle([Settlement(await relay.claim(job), "pending", counts_as_attempt=False)])

    assert (await rows(connection, PLAN), await rows(connection, DUE)) == (before, [(job,)])


async def test_released_planned_attempt_keeps_its_failure_kind_and_first_failure_time(relay, connection):
    [job] = await insert_planned(connection, planned_in_s=-5)
    await relay.store.settle([Settlement(await relay.claim(job), "pending", counts_as_attempt=False)])

    failing = (await relay.claim(job)).retry_state

    assert (failing.is_early, failing.kind) == (False, "server_error")
    assert time.monotonic() - failing.since_s >= 300


async def test_early_try_with_an_expired_lease_is_repeated_once_and_never_makes_the_job_dead(relay, connection):
    [job] = await insert_planned(connection, attempts=12)
    before, due = await rows(connection, PLAN), []

    for _ in range(2):
        claimed = await relay.claim(job)
        await connection.execute("UPDATE outbox.job SET locked_until = now() - interval '1 s'")
        assert len(await relay.store.reclaim([SHOP], [claimed.token])) == 1
        due.append(len(await rows(connection, DUE)))

    assert (await rows(connection, PLAN), due) == (before, [1, 0])


@pytest.mark.parametrize(
    ("failing_s", "reply", "due_in_s"),
    [
        (3, Reply(500), 10),
        (300, Reply(500), 55),
        (3, Reply("hangs"), 55),
        (3, Reply("resets"), 200),
        (3, Reply(503, 100), 100),
        (3, Reply(503, 7_200), 7_200),
    ],
    ids=str,
)
async def test_early_try_delay_respects_the_retry_after_header_and_the_request_deadline(
    relay, connection, failing_s, reply, due_in_s
):
    relay.destination = replace(SHOP, deadline_s=200)
    [job] = await insert_planned(connection, failing_s=failing_s)
    await relay.send(job, *reply)
    assert await value(connection, DUE_IN_S) == due_in_s


@pytest.mark.parametrize(("delivered", "due_in_s"), [("1 min", 1_200), ("1 hour", 300)])
async def test_early_try_delay_is_longer_if_another_replica_delivered_recently(relay, connection, delivered, due_in_s):
    await connection.execute(
        "INSERT INTO outbox.last_delivery VALUES ('shop', now() - %s::interval, '{}')", [delivered]
    )
    [job] = await insert_planned(connection, failing_s=3_600)
    await relay.send(job, 500)
    assert await value(connection, DUE_IN_S) == pytest.approx(due_in_s, rel=0.1)


async def test_redrive_resets_the_failure_duration_used_for_retry_delays(relay, connection):
    relay.destination = replace(SHOP, retry=RetryPolicy(base_s=600))
    [job] = await insert_planned(connection, failing_s=86_400)
    await connection.execute("UPDATE outbox.job SET attempts = 0")

    await relay.send(job, 422)

    assert await value(connection, DUE_IN_S) == 10
    assert await value(connection, "SELECT planned_at - failure_since = interval '600 s' FROM outbox.job")


async def test_attempt_history_at_its_limit_drops_early_tries_before_counted_attempts(relay, connection):
    relay.destination = replace(SHOP, retry=RetryPolicy(max_attempts=50))
    [job] = await insert_waiting(connection, attempts=1)
    await connection.execute("UPDATE outbox.job SET planned_at = run_at")
    for _ in range(10):
        await relay.send(job, 500)

    for _ in range(49):
        await connection.execute("UPDATE outbox.job SET planned_at = now()")
        await relay.send(job, 504)

    history = await rows(connection, "SELECT attempt, status FROM outbox.attempt ORDER BY claim")
    assert history == [(1, 500), *((attempt, 504) for attempt in range(2, 51))]


# Expediting waiting retries after a failing job is delivered


async def test_delivery_expedites_retries_that_failed_the_same_way_for_up_to_4_times_as_long(relay, connection):
    [arrives] = await insert_planned(connection, failing_s=1_000)
    alike = await insert_planned(connection, failing_s=3_900) + await insert_planned(connection, failing_s=40)
    await insert_planned(connection, failing_s=5_000)
    await insert_planned(connection, failing_s=1_000, kind="rejected")
    before = await rows(connection, PLAN)

    await relay.send(arrives, 204)

    assert await relay.recover() == alike
    assert (await rows(connection, PLAN))[1:] == before[1:]


async def test_delivery_of_an_expedited_job_expedites_even_older_retries(relay, connection):
    first, second, third = [(await insert_planned(connection, failing_s=each))[0] for each in (1_000, 3_900, 15_000)]
    await relay.send(first, 204)
    assert await relay.recover() == [second]

    await relay.send(second, 204)

    assert await relay.recover() == [third]


async def test_delivery_after_a_brief_failure_starts_no_scan_for_retries_to_expedite(relay, connection):
    [arrives, _] = await insert_planned(connection, jobs=2, failing_s=0)
    await relay.send(arrives, 204)
    assert (relay.retries.is_busy, await relay.retries.step()) == (False, math.inf)


async def test_retry_expedited_after_a_connection_reset_still_waits_for_deadline_s(relay, connection):
    relay.destination = replace(SHOP, deadline_s=900)
    [arrives, broken] = await insert_planned(connection, jobs=2, kind="unanswered")
    await relay.send(broken, "resets")
    await connection.execute("UPDATE outbox.job SET run_at = planned_at WHERE id = %s", [broken])

    await relay.send(arrives, 204)

    assert await relay.recover() == []
    assert await value(connection, "SELECT run_at < planned_at FROM outbox.job WHERE id = %s", broken)
    assert (await rows(connection, DUE_IN_S + " ORDER BY j.id"))[1] == (900,)


async def test_expedited_job_that_fails_on_another_replica_restarts_its_early_try_backoff(relay, store, connection):
    [arrives, fails] = await insert_planned(connection, jobs=2, failing_s=7_200)
    await relay.send(arrives, 204)
    await relay.recover()

    await Relay(store, connection).send(fails, 500)

    assert (await rows(connection, DUE_IN_S + " ORDER BY j.id"))[1] == (10,)


async def test_each_delivery_expedites_at_most_max_due_retries_jobs(relay, connection):
    first, second, *waiting = await insert_planned(connection, jobs=2 * MAX_DUE_RETRIES + 50)
    await connection.execute("UPDATE outbox.job SET priority = 4 * id / (SELECT max(id) + 1 FROM outbox.job)")
    await relay.send(first, 204)
    assert await relay.recover() == [second, *waiting[: MAX_DUE_RETRIES - 1]]
    await connection.execute("DELETE FROM outbox.job WHERE run_at <= now() AND id <> %s", [second])

    await relay.send(second, 204)

    assert await relay.recover() == waiting[MAX_DUE_RETRIES - 1 : 2 * MAX_DUE_RETRIES - 1]


async def test_retries_due_in_a_few_seconds_do_not_count_toward_max_due_retries(relay, connection):
    [arrives, waiting] = await insert_planned(connection, jobs=2)
    await relay.send(arrives, 204)
    await insert_planned(connection, jobs=MAX_DUE_RETRIES, planned_in_s=9)
    assert waiting in await relay.recover()


async def test_recovery_scan_continues_past_pages_of_other_failure_kinds(relay, connection):
    await insert_planned(connection, jobs=2_100, kind="rejected", planned_in_s=600)
    [arrives, behind] = await insert_planned(connection, jobs=2)
    await relay.send(arrives, 204)
    assert await relay.recover() == [behind]


async def test_recovery_scan_skips_a_locked_job(relay, connection, database):
    [arrives, locked, free] = await insert_planned(connection, jobs=3)
    await relay.send(arrives, 204)
    async with connected(database) as other, other.transaction():
        await other.execute("SELECT FROM outbox.job WHERE id = %s FOR UPDATE", [locked])
        assert await relay.recover() == [free]


async def test_retries_are_not_expedited_if_retry_early_is_false(relay, connection):
    relay.destination = replace(SHOP, retry=RetryPolicy(early=False))
    [arrives, _] = await insert_planned(connection, jobs=2)
    await relay.send(arrives, 204)
    assert await relay.recover() == []


async def test_recovery_scan_page_cost_does_not_grow_with_the_number_of_waiting_retries(connection):
    explain, pages = b"EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) " + SQL["expedite_retries"], []
    parameters = expedite_parameters(
        "shop", SHOP, {"server_error": 1e6}, RetryCursor(), max_due=20, immediate_only=False
    )
    await connection.execute("SET enable_seqscan = off; SET enable_bitmapscan = off")  # same settings as a replica
    for jobs in (100, 3_000):
        await insert_planned(connection, jobs=jobs)
        async with connection.transaction(force_rollback=True):
            cursor = await connection.execute(explain, {**parameters, "batch_size": 50, "alive": "15 s"})
            [[[explained]]] = await cursor.fetchall()
        pages.append(buffers(explained["Plan"]))

    assert 50 < pages[1] <= 2 * pages[0]


@pytest.mark.parametrize(
    ("status", "failures", "sleeps", "lasted_s", "is_brought"),
    [
        (404, 1, False, 11, False),
        (404, 1, False, 30, True),
        (400, 40, False, 30, True),
        (404, 40, False, 11, True),
        (404, 1, True, 11, True),
    ],
    ids=["short", "30 s", "job-specific errors", "short, budget exhausted", "short, sleeping database"],
)
async def test_delivery_after_an_outage_expedites_retries_of_other_failure_kinds(
    store, connection, status, failures, sleeps, lasted_s, is_brought
):
    relay = Relay(store, connection, sleeps=sleeps)
    *failing, arrives = await insert_planned(connection, jobs=failures + 1, failing_s=0)
    for each in failing:
        await relay.send(each, status)
    await connection.execute("UPDATE outbox.job SET run_at = planned_at")
    [other] = await insert_planned(connection, kind="unauthenticated", failing_s=lasted_s)
    outage = relay.memory.outages[""]["shop"]
    outage.since_s -= lasted_s
    outage.uncovered_since_s -= lasted_s

    await relay.send(arrives, 204)

    assert (other in await relay.recover()) is is_brought


# Databases that can sleep


@pytest.mark.parametrize(
    ("until_idle", "failing_s", "due_in_s"),
    [(False, 300, 55), (False, 3_600, 1_200), (True, 300, 55), (True, 3_600, 300)],
)
async def test_early_try_delay_in_a_database_that_can_sleep_is_capped_only_with_until_idle(
    store, connection, until_idle, failing_s, due_in_s
):
    [job] = await insert_planned(connection, failing_s=failing_s)
    await Relay(store, connection, sleeps=True, until_idle=until_idle).send(job, 500)
    assert await value(connection, DUE_IN_S) == pytest.approx(due_in_s, rel=0.1)


# Retries whose rows do not record how they failed


async def test_rescheduled_job_is_expedited_despite_its_stale_failure_data(relay, connection):
    [arrives] = await insert_planned(connection, failing_s=100)
    [redriven] = await insert_planned(connection, failing_s=200_000, kind="rejected", planned_in_s=-60)
    await connection.execute("UPDATE outbox.job SET run_at = now() + interval '1 hour' WHERE id = %s", [redriven])
    await relay.send(arrives, 204)
    assert await relay.recover() == [redriven]

    await relay.send(redriven, 422)

    assert (await rows(connection, DUE_IN_S + " ORDER BY j.id"))[1] == (10,)


@pytest.mark.parametrize(
    "change",
    [
        "UPDATE outbox.job SET attempts = 0, claims = 0, scheduled_at = run_at",
        "UPDATE outbox.job SET status = 'dead', finished_at = now(), holds_lane = false",
        "UPDATE outbox.job SET run_at = now() + interval '200 s', claims = claims + 1",
        "UPDATE outbox.attempt SET failed_at = now(), error_class = 'read', status = NULL",
        "UPDATE outbox.attempt SET retry_after_s = 3000",
    ],
    ids=["scheduled", "dead", "cut off", "broken connection", "Retry-After"],
)
async def test_only_eligible_retries_without_failure_data_are_expedited(relay, connection, change):
    relay.destination = replace(SHOP, deadline_s=250)
    await insert_waiting(connection)
    await connection.execute(change)
    eligible = await insert_waiting(connection)
    [arrives] = await insert_planned(connection, failing_s=100)
    await relay.send(arrives, 204)
    assert await relay.recover() == eligible
