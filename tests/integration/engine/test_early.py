"""The statements of early tries: which jobs get one, and what it leaves of the job's plan, attempts and history."""

import random
from dataclasses import replace

import pytest

from relay.database.statements import SQL
from relay.engine.deliver.outcome import decide
from relay.engine.early.plan import Candidate, Position
from relay.engine.early.store import EarlyStore, page_parameters
from relay.engine.owner import LeaseOwner
from relay.model.delivery import NO_OTHERS, Answer, EarlyTry, Others, Settlement
from relay.model.destination import Destination, RetryPolicy
from tests.support.engine.plan import buffers
from tests.support.retries import insert_waiting
from tests.support.table import rows, value

SHOP = Destination("shop", "http://127.0.0.1:1/")
PLAN = "SELECT status, attempts, run_at FROM outbox.job ORDER BY id"


@pytest.fixture
async def early(open_database):
    return EarlyStore(LeaseOwner(await open_database(), "first", 60.0), random.Random(1))


async def histories(early, destination=SHOP):
    return (await early.page(destination, Position())).jobs


async def candidates(early, destination=SHOP):
    return [Candidate(0.0, 0.0, each.id, each.claims, EarlyTry()) for each in await histories(early, destination)]


async def claim(early, destination=SHOP):
    jobs, _ = await early.claim(destination, await candidates(early, destination), jobs=100)
    return jobs


async def fail(store, job, status, destination=SHOP, others=NO_OTHERS, **headers):
    answer = Answer(status, {name.replace("_", "-"): text for name, text in headers.items()}, b"")
    ended = decide(job, answer, destination, duration_s=0.1, rng=0.0, now_epoch_s=0.0, others=others)
    await store.settle([ended.settlement])


async def tries_until_none(early, store, statuses, destination=SHOP):
    """Fails early tries with these statuses, and returns how many the job has got."""
    for tries, status in enumerate(statuses):
        if not (jobs := await claim(early, destination)):
            return tries
        await fail(store, jobs[0], status, destination)
    return len(statuses)


@pytest.mark.parametrize("role", ["plain", "hostile"], indirect=True)
@pytest.mark.parametrize("status", [500, 503, 410, 422])
async def test_a_failed_try_leaves_the_attempts_and_the_planned_time(early, store, connection, status):
    await insert_waiting(connection, attempts=11)
    before = await rows(connection, PLAN)
    [job] = await claim(early)

    await fail(store, job, status, replace(SHOP, permanent_statuses=frozenset({422})))

    assert await rows(connection, PLAN) == before


async def test_a_released_try_keeps_the_planned_time(early, store, connection):
    await insert_waiting(connection)
    before = await rows(connection, PLAN)
    [job] = await claim(early)

    await store.settle([Settlement(job, "pending", charged=False)])

    assert await rows(connection, PLAN) == before


async def test_a_try_whose_lease_expires_keeps_the_attempts_and_the_planned_time(early, store, connection):
    await insert_waiting(connection)
    before = await rows(connection, PLAN)
    [job] = await claim(early)
    await connection.execute("UPDATE outbox.job SET locked_until = now() - interval '1 s'")

    assert len(await store.reclaim([SHOP], [job.token])) == 1

    assert await rows(connection, PLAN) == before


async def test_a_retry_after_beyond_the_planned_time_prevails(early, store, connection):
    await insert_waiting(connection)
    [job] = await claim(early)

    await fail(store, job, 503, retry_after="7200")

    assert await value(connection, "SELECT run_at > now() + interval '119 min' FROM outbox.job")


@pytest.mark.parametrize(("status", "tries", "is_costly"), [(500, 11, False), (500, 12, True), (503, 12, False)])
async def test_only_tries_that_may_reach_the_application_make_a_job_costly(
    early, store, connection, status, tries, is_costly
):
    await insert_waiting(connection)
    await tries_until_none(early, store, [status] * tries)
    assert [each.is_costly for each in await histories(early)] == [is_costly]


@pytest.mark.parametrize(
    ("status", "others", "is_bad"),
    [
        (503, Others(delivered_ago_s=60), True),
        (503, Others(delivered_ago_s=600), False),
        (503, Others(), False),
        (500, Others(delivered_ago_s=60), False),
        (503, Others(delivered_ago_s=60, recover=True), False),
    ],
    ids=["a delivery between", "a delivery before", "no delivery", "another failure", "a full receiver"],
)
async def test_a_job_is_bad_if_it_fails_alike_before_and_after_a_delivery(
    early, store, connection, status, others, is_bad
):
    await insert_waiting(connection, status=503)
    await fail(store, *await claim(early), status, others=others)
    assert [(each.is_bad, each.is_suspect) for each in await histories(early)] == [(is_bad, is_bad)]


async def test_a_bad_job_that_meets_an_outage_stays_a_suspect(early, store, connection):
    await insert_waiting(connection)
    await fail(store, *await claim(early), 500, others=Others(delivered_ago_s=60))
    await fail(store, *await claim(early), 503, others=Others(delivered_ago_s=60))
    assert [(each.is_bad, each.is_suspect) for each in await histories(early)] == [(False, True)]


async def test_the_failures_before_a_redrive_do_not_count(early, connection):
    await insert_waiting(connection)
    await connection.execute("UPDATE outbox.attempt SET failed_at = now() - interval '1 day' WHERE claim < 3")
    await connection.execute("UPDATE outbox.attempt SET other_delivered_at = failed_at")
    [before] = await histories(early)
    await connection.execute("UPDATE outbox.attempt SET attempt = 1 WHERE claim = 3")
    [after] = await histories(early)
    assert (before.is_bad, round(before.rest_s / 3_600), after.is_bad, after.rest_s) == (True, 6, False, 55)


async def test_every_uncharged_claim_counts_once_retention_has_deleted_the_history(early, connection):
    await insert_waiting(connection, jobs=2)
    await connection.execute("UPDATE outbox.job SET claims = attempts + 10 + id")
    await connection.execute("DELETE FROM outbox.attempt")

    assert [each.uncharged for each in await histories(early)] == [11]


async def test_a_full_history_prevents_no_try(early, store, connection):
    await insert_waiting(connection, attempts=1)
    assert await tries_until_none(early, store, [500] * 55) == 55


async def test_a_full_history_forgets_early_tries_before_charged_attempts(early, store, connection):
    patient = replace(SHOP, retry=RetryPolicy(max_attempts=50))
    await insert_waiting(connection, attempts=1)
    await tries_until_none(early, store, [500] * 10, patient)

    for _ in range(49):
        await connection.execute("UPDATE outbox.job SET run_at = now()")
        [job], _ = await store.claim_few("shop", width=10)
        await fail(store, job, 504, patient)

    history = await rows(connection, "SELECT attempt, status FROM outbox.attempt ORDER BY claim")
    assert history == [(1, 500), *((attempt, 504) for attempt in range(2, 51))]


async def test_a_permanent_status_ends_the_tries(early, store, connection):
    await insert_waiting(connection)
    assert await tries_until_none(early, store, [404, 404], replace(SHOP, permanent_statuses=frozenset({404}))) == 1


@pytest.mark.parametrize(
    "change",
    [
        "UPDATE outbox.job SET attempts = 0, claims = 0, scheduled_at = run_at",
        "UPDATE outbox.job SET status = 'dead', finished_at = now(), holds_lane = false",
        "UPDATE outbox.job SET run_at = now() + interval '9 s'",
        "UPDATE outbox.job SET max_attempts = attempts",
        "INSERT INTO outbox.destination (name, paused_at, paused_why) VALUES ('shop', now(), 'test')",
    ],
    ids=["scheduled", "dead", "due soon", "no attempt left", "paused"],
)
async def test_these_jobs_get_no_try(early, connection, change):
    await insert_waiting(connection)
    await connection.execute(change)
    assert await claim(early) == []


async def test_a_job_whose_request_may_have_been_cut_off_waits_out_the_deadline(early, connection):
    await insert_waiting(connection, jobs=2)
    await connection.execute("UPDATE outbox.job SET run_at = now() + interval '200 s', claims = claims + (id = 1)::int")

    assert [each.id for each in await candidates(early, replace(SHOP, deadline_s=300))] == [2]


async def test_a_job_rests_after_its_last_failure(early, connection):
    await insert_waiting(connection, jobs=3)
    await connection.execute("UPDATE outbox.attempt SET failed_at = now() WHERE job_id > 1")
    await connection.execute("UPDATE outbox.attempt SET error_class = 'read', status = NULL WHERE job_id = 3")

    old, failed, broken = (each.ready_s(0.0) for each in await histories(early, replace(SHOP, deadline_s=300)))

    assert (failed - old, broken - failed) == (pytest.approx(300, abs=60), pytest.approx(290))


async def test_only_the_holder_of_a_lane_starts(early, connection):
    await insert_waiting(connection, jobs=2, lane="order-1")

    assert [job.id for job in await claim(early)] == [1]
    assert await claim(early) == []


async def test_a_job_that_another_replica_has_tried_since_is_left_out(early, store, connection):
    await insert_waiting(connection)
    read = await candidates(early)
    await fail(store, *await claim(early), 503)

    assert await early.claim(SHOP, read, jobs=1) == ([], False)


async def test_the_limit_for_the_whole_fleet_holds(early, connection):
    await insert_waiting(connection, jobs=5)
    limited = replace(SHOP, max_in_flight_total=2)

    assert [len(await claim(early, limited)) for _ in range(2)] == [2, 0]


async def test_pages_return_each_job_of_each_priority_once(early, connection):
    await insert_waiting(connection, jobs=10)
    await connection.execute("UPDATE outbox.job SET priority = id % 4")
    found, after = [], Position()

    while after is not None:
        page, after = await early.page(SHOP, after, width=3)
        found += [each.id for each in page]

    assert found == [4, 8, 1, 5, 9, 2, 6, 10, 3, 7]


async def test_the_last_failure_says_whether_time_alone_may_cause_a_try(early, store, connection):
    await insert_waiting(connection, jobs=3, status=503)
    for job, status in zip(sorted(await claim(early), key=lambda job: job.id), (500, 429, 422), strict=True):
        await fail(store, job, status)

    assert [each.may_be_outage for each in await histories(early)] == [True, True, False]


@pytest.mark.parametrize(
    ("error_class", "status", "is_charged", "goes_on"),
    [("lease_expired", None, False, True), ("deadline", None, True, True), ("status", 429, True, False)],
)
async def test_an_attempt_without_an_answer_does_not_end_the_timed_tries(
    early, connection, error_class, status, is_charged, goes_on
):
    [id_] = await insert_waiting(connection, status=503)
    await connection.execute("UPDATE outbox.job SET claims = 4, attempts = %s", (3 + is_charged,))
    await connection.execute(
        "INSERT INTO outbox.attempt (job_id, claim, attempt, replica, error_class, detail, status, duration_s)"
        " VALUES (%s, 4, 4, 'other', %s, 'it failed', %s, 0.1)",
        (id_, error_class, status),
    )
    assert [each.may_be_outage for each in await histories(early)] == [goes_on]


async def test_a_page_costs_no_more_among_many_waiting_jobs(connection):
    explain, pages = b"EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) " + SQL["early_candidates"], []
    await connection.execute("SET enable_seqscan = off; SET enable_bitmapscan = off")  # as in the sessions of a replica
    for jobs in (100, 3_000):
        await insert_waiting(connection, jobs=jobs)
        cursor = await connection.execute(explain, page_parameters(SHOP, Position(), 50))
        [[[explained]]] = await cursor.fetchall()
        pages.append(buffers(explained["Plan"]))

    assert 50 < pages[1] <= 2 * pages[0]
