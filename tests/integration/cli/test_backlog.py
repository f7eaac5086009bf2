"""The full backlog count: when replicas refresh it, how lateness is measured and how capped counts are marked."""

import asyncio
import random
import time
from collections.abc import AsyncIterator

import pytest

from relay.database.clock import DatabaseClock
from relay.database.connection.pool import Database
from relay.database.statements import SQL
from relay.maintenance.counting import SharedCount
from relay.maintenance.gauges import Sampler
from relay.operator.findings.diagnosis import diagnose
from relay.operator.findings.facts import ExpectedConfig
from relay.operator.status import backlog
from relay.operator.status.full_count import FullCounter, count_with_timeout
from relay.operator.status.snapshot import DestinationStatus, load_status
from relay.operator.status.traffic import load_traffic
from relay.telemetry.counters import Counters
from relay.web.admin import chart
from tests.integration.cli.jobs import DEAD, DONE, RUNNING, Insert, record_failure
from tests.integration.cli.output import cells
from tests.integration.cli.running import Relay
from tests.support.queries import Connection, rows
from tests.support.waiting import eventually

YESTERDAY = "now() - interval '1 d'"
BLOCKED = {"status": "'blocked'", "created_at": YESTERDAY}
EXPIRED = {**RUNNING, "locked_until": YESTERDAY}
FAILED_OFTEN = {**RUNNING, "claims": "9", "attempts": "9", "created_at": YESTERDAY}
TOOK = "UPDATE outbox.backlog SET took_s = %s, counted_at = now() - %s * interval '1 s'"


@pytest.fixture
async def pool(database: str) -> AsyncIterator[Database]:
    async with Database(database, name="relay first") as opened:
        yield opened


async def add(connection: Connection, jobs: int) -> None:
    await connection.execute(
        "INSERT INTO outbox.job (destination, topic, payload) SELECT 'billing', 'a', '{}' FROM generate_series(1, %s)",
        (jobs,),
    )


async def current_count(pool: Database, *, every_s: float):
    shared = SharedCount(pool)
    await shared.refresh(every_s=every_s, for_s=60.0)
    return shared.count


async def on_a_page(pool: Database) -> DestinationStatus:
    [billing] = (await load_status(pool, 1)).destinations
    return billing


def new_sampler(pool: Database) -> Sampler:
    return Sampler(pool, Counters([]), locked_by="a", clock=DatabaseClock(), every_s=lambda: 0.0, rng=random.Random(1))


def lateness(sampler: Sampler) -> float:
    return sum(each.value for each in sampler.gauges if each.name == "relay.backlog.lateness")


async def gauges(pool: Database) -> dict[tuple[str, str], float]:
    sampler = new_sampler(pool)
    await sampler.force_sample()
    return {(each.name, each.reason): each.value for each in sampler.gauges}


async def test_status_marks_the_due_count_as_capped_until_the_whole_backlog_is_counted(
    pool: Database, connection: Connection
) -> None:
    await add(connection, 2_500)
    before = await on_a_page(pool)
    await current_count(pool, every_s=0.0)
    after = await on_a_page(pool)
    assert [(each.due, each.capped) for each in (before, after)] == [(2_000, ["due"]), (2_500, [])]


@pytest.mark.parametrize(("counted", "age"), [(5, "1 s"), (2_500, "1 h")], ids=["before the backlog", "long ago"])
async def test_outdated_backlog_count_is_not_used(
    pool: Database, connection: Connection, counted: int, age: str
) -> None:
    await add(connection, counted)
    await current_count(pool, every_s=0.0)
    await connection.execute("UPDATE outbox.backlog SET counted_at = now() - %s::interval", (age,))
    await add(connection, 2_500)
    assert (await on_a_page(pool)).capped == ["due"]


async def test_stored_backlog_count_is_not_used_after_the_large_backlog_has_drained(
    pool, connection, monkeypatch
) -> None:
    """The scheduled jobs still exceed the status query's cap, which would normally make it use the full count."""
    monkeypatch.setattr("relay.operator.status.snapshot._LARGE_BACKLOG", 2_500)
    await add(connection, 5_000)
    await current_count(pool, every_s=0.0)
    await connection.execute("UPDATE outbox.job SET run_at = now() + interval '1 d' WHERE id % 2 = 0")
    await connection.execute("DELETE FROM outbox.job WHERE run_at <= now()")
    assert (await on_a_page(pool)).due == 0


async def test_status_shows_the_age_of_an_old_backlog_count(
    relay: Relay, pool: Database, connection: Connection
) -> None:
    await add(connection, 2_500)
    for took_s, ago_s in ((100, 10_000), (100, 600)):
        await current_count(pool, every_s=0.0)
        await connection.execute(TOOK, (took_s, ago_s))
    assert "were measured 10 min" in (await relay("status")).out


@pytest.mark.parametrize(("age_s", "is_replaced"), [(4_900, False), (5_100, True)])
async def test_after_two_slow_counts_the_next_count_waits_50_times_the_shorter_duration(
    pool: Database, connection: Connection, age_s: int, *, is_replaced: bool
) -> None:
    for took_s, ago_s in ((100, 10_000), (300, age_s)):
        await current_count(pool, every_s=0.0)
        await connection.execute(TOOK, (took_s, ago_s))
    count = await current_count(pool, every_s=0.0)
    assert count is not None
    assert (count.age_s < age_s) == is_replaced


async def test_single_slow_count_does_not_postpone_the_next_count(pool: Database, connection: Connection) -> None:
    await add(connection, 1)
    await current_count(pool, every_s=10.0)
    await connection.execute(TOOK, (8, 11))
    await add(connection, 2)
    count = await current_count(pool, every_s=10.0)
    assert count is not None
    assert count.for_destination("billing").due == 3


async def test_slow_count_stored_by_an_earlier_release_postpones_the_next_count(
    pool: Database, connection: Connection
) -> None:
    await current_count(pool, every_s=0.0)
    await connection.execute(TOOK, (100, 1_000))
    await connection.execute("UPDATE outbox.backlog SET counts = '{}'")
    count = await current_count(pool, every_s=0.0)
    assert count is not None
    assert count.age_s >= 1_000


@pytest.mark.timed
async def test_count_duration_excludes_time_that_the_event_loop_was_blocked(
    pool: Database, connection: Connection
) -> None:
    await add(connection, 1)
    counting = asyncio.create_task(current_count(pool, every_s=0.0))
    while not counting.done():
        time.sleep(0.2)  # noqa: ASYNC251 - stands for a replica's other work
        await asyncio.sleep(0)
    count = counting.result()
    assert count is not None
    assert 0 < count.took_s < 0.2


async def test_job_inserted_just_before_a_count_is_counted_as_due_not_scheduled(
    pool: Database, connection: Connection
) -> None:
    async with pool.transaction() as transaction:
        await transaction.fetch("now", {})
        await add(connection, 1)
        await (counting := FullCounter(None, max_jobs=10)).step(transaction)
    billing = counting.result().for_destination("billing")
    assert (billing.due, billing.scheduled) == (1, 0)


async def test_concurrently_starting_replicas_write_only_one_backlog_count(
    pool: Database, connection: Connection
) -> None:
    await asyncio.gather(*(current_count(pool, every_s=3_600.0) for _ in range(4)))
    assert await rows(connection, "SELECT ctid::text FROM outbox.backlog") == [("(0,1)",)]


async def test_backlog_count_looks_recent_to_a_transaction_that_started_before_the_count(pool: Database) -> None:
    async with pool.transaction() as earlier:
        await current_count(pool, every_s=0.0)
        assert backlog.deserialize(await earlier.fetch("backlog", {})).is_recent


async def test_two_timed_out_counts_postpone_the_next_count(pool: Database, monkeypatch: pytest.MonkeyPatch) -> None:
    # Cancel the query to simulate a timeout. A short statement_timeout raises the same error, but could also cancel
    # other statements on a busy machine.
    monkeypatch.setitem(
        SQL, "backlog_count", b"SELECT pg_sleep(0.5), pg_cancel_backend(pg_backend_pid()), pg_sleep(60)"
    )
    assert [(await current_count(pool, every_s=0.0)).jobs for _ in range(2)] == [0, 0]
    failed = backlog.deserialize(await pool.fetch("backlog", {}))
    assert failed is not None
    assert (failed.complete, failed.period_s >= 50 * 0.5) == (False, True)


async def test_capped_backlog_count_is_marked_as_capped_in_status_gauges_and_charts(
    pool: Database, connection: Connection, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(backlog, "MAX_COUNTED_JOBS", 5_500)
    await add(connection, 6_000)
    sample = await gauges(pool)
    assert (sample["relay.backlog.due", ""], sample["relay.count.capped", "due"]) == (5_500, 1)
    billing = await on_a_page(pool)
    assert (billing.due, "due" in billing.capped, billing.outlook) == (5_500, True, None)
    lines = chart.waiting(await load_traffic(pool, "1h")).lines
    assert (bool(lines["backlog"]), bool(lines["backlog capped"])) == (False, True)


async def test_status_shows_a_capped_delivery_rate_with_a_plus_sign(relay: Relay, connection: Connection) -> None:
    await relay("sync")
    await connection.execute(
        "INSERT INTO outbox.job (destination, topic, payload, status, finished_at, holds_lane) "
        "SELECT 'billing', 'a', '{}', 'done', now() + interval '1 h', false FROM generate_series(1, 2100)"
    )
    assert cells((await relay("status")).out, "billing")["RATE"] == "2,000+/s"


async def test_job_blocked_behind_a_running_job_is_late_even_though_no_job_is_due(
    pool: Database, insert: Insert
) -> None:
    await insert(entity_key="busy", **RUNNING)
    await insert(entity_key="busy", **BLOCKED)
    sample = await gauges(pool)
    assert ("relay.backlog.age", "") not in sample
    assert sample["relay.backlog.lateness", ""] == pytest.approx(86_400, abs=600)


async def test_lateness_does_not_drop_when_a_new_replica_takes_the_next_sample(pool: Database, insert: Insert) -> None:
    await insert(entity_key="busy", **RUNNING)
    await insert(entity_key="busy", **BLOCKED)
    before = (await gauges(pool))["relay.backlog.lateness", ""]
    started = new_sampler(pool)
    await started.step()
    first = lateness(started)

    async def has_changed():
        await started.step()  # may reuse the last count, because counting is limited to 2% of the time
        return lateness(started) != first

    await eventually(has_changed)
    assert before <= first < lateness(started)


async def test_lateness_does_not_drop_when_a_replica_stops_after_its_first_step(pool: Database, insert: Insert) -> None:
    await insert(entity_key="busy", **RUNNING)
    await insert(entity_key="busy", **BLOCKED)
    before = (await gauges(pool))["relay.backlog.lateness", ""]
    started = new_sampler(pool)
    await started.step()
    await started.flush()
    assert lateness(started) >= before > 0


async def test_first_step_of_a_replica_clears_the_lateness_of_a_drained_backlog(
    pool: Database, insert: Insert, connection: Connection
) -> None:
    await insert(entity_key="busy", **RUNNING)
    await insert(entity_key="busy", **BLOCKED)
    assert (await gauges(pool))["relay.backlog.lateness", ""] > 0
    await connection.execute("DELETE FROM outbox.job")
    started = new_sampler(pool)
    await started.step()
    assert lateness(started) == 0


@pytest.mark.parametrize(
    ("holder", "late_s"),
    [(DEAD, 86_400), ({"run_at": "now() + interval '1 d'", "scheduled_at": "now() + interval '1 d'"}, None)],
    ids=["dead", "scheduled"],
)
async def test_jobs_that_cannot_be_sent_yet_count_as_late_only_behind_a_dead_letter(
    pool: Database, insert: Insert, holder: dict[str, str], late_s: int | None
) -> None:
    await insert(entity_key="held", **holder)
    await insert(entity_key="held", **BLOCKED)
    assert ("relay.backlog.lateness", "") not in await gauges(pool)
    outlook = (await on_a_page(pool)).outlook
    assert outlook is not None
    assert outlook.late_s == pytest.approx(late_s, abs=600)


async def test_paused_destination_has_no_lateness_gauge(pool: Database, insert: Insert, relay: Relay) -> None:
    await relay("sync")
    await insert(created_at=YESTERDAY)
    await relay("pause", "billing", "--why", "maintenance")
    assert ("relay.backlog.lateness", "") not in await gauges(pool)


async def counted_before(pool: Database, connection: Connection, jobs: int) -> None:
    """Stores a full count whose history shows that billing had `jobs` jobs 10 s ago."""
    await current_count(pool, every_s=0.0)
    await connection.execute(
        """UPDATE outbox.backlog SET took_s = 0, counts = '{}', earlier = jsonb_build_array(jsonb_build_array(
               date_part('epoch', now()) - 10, jsonb_build_object('billing', ARRAY[%s, 0])))""",
        (jobs,),
    )


IMPORTED = {"priority": "3", "created_at": YESTERDAY, "run_at": YESTERDAY, "entity_key": "order"}
DELIVERED = {**DONE, "finished_at": "now() + interval '1 h'"}
URGENT = {"created_at": YESTERDAY, "run_at": YESTERDAY}


@pytest.mark.parametrize(
    ("jobs", "before", "age_s"),
    [
        pytest.param([IMPORTED, DELIVERED], 9, 0, id="an import drains"),
        pytest.param([IMPORTED, DELIVERED, {"created_at": YESTERDAY}], 9, 0, id="a job has inherited its priority"),
        pytest.param([IMPORTED, DELIVERED, URGENT], 9, 86_400, id="an urgent job is late"),
        pytest.param([IMPORTED, DELIVERED, {**BLOCKED, "entity_key": "order"}], 9, 86_400, id="or behind the import"),
        pytest.param([IMPORTED, DELIVERED], 1, None, id="not shrinking"),
        pytest.param([IMPORTED], 9, None, id="it shrinks without deliveries"),
        pytest.param([URGENT, DELIVERED], 9, None, id="it has the usual priority"),
    ],
)
async def test_urgent_age_gauge_excludes_low_priority_jobs_only_while_their_backlog_drains(
    pool: Database, connection: Connection, insert: Insert, jobs: list[dict[str, str]], before: int, age_s: int | None
) -> None:
    for job in jobs:
        await insert(**job)
    await counted_before(pool, connection, before)
    assert (await gauges(pool)).get(("relay.backlog.urgent_age", "")) == pytest.approx(age_s, abs=600)


@pytest.mark.parametrize(("attempts", "excused", "age_s"), [("3", True, 0), ("3", False, None), ("0", True, None)])
async def test_urgent_age_gauge_excludes_retries_if_only_poison_jobs_opened_the_breaker(
    pool, connection, insert, attempts, excused, age_s
):
    await insert(**URGENT, attempts=attempts, claims=attempts)
    await connection.execute(
        """INSERT INTO outbox.replica (name, version, started_at, destinations, state)
           VALUES ('r', '1', now(), '{billing}', jsonb_build_object(
               'billing', jsonb_build_object('breaker', 'open', 'until', 0, 'excused', %s)))""",
        (excused,),
    )
    assert (await gauges(pool)).get(("relay.backlog.urgent_age", "")) == age_s


@pytest.mark.parametrize(("planned_in", "age_s"), [("1 hour", 0), ("0 s", None)])
async def test_urgent_age_gauge_excludes_retries_that_are_due_before_their_backoff_ends(
    pool, connection, insert, planned_in, age_s
):
    await insert(**URGENT, attempts="3", claims="3")
    await connection.execute("UPDATE outbox.job SET planned_at = now() + %s::interval", (planned_in,))
    assert (await gauges(pool)).get(("relay.backlog.urgent_age", "")) == age_s


async def test_postponed_job_does_not_count_as_a_shrinking_backlog(pool: Database, connection: Connection) -> None:
    await add(connection, 1)
    await counted_before(pool, connection, 1)
    await connection.execute("UPDATE outbox.job SET run_at = now() + interval '1 h'")
    assert (await on_a_page(pool)).outlook.change_per_s == 0


async def test_waiting_time_of_an_entity_restarts_when_its_first_job_is_redriven(
    pool: Database, insert: Insert, relay: Relay
) -> None:
    job_id = await insert(entity_key="order", created_at=YESTERDAY, **DEAD)
    await insert(entity_key="order", **BLOCKED)
    await relay("dead", "redrive", str(job_id), "--yes")
    billing = (await count_with_timeout(pool, None, max_jobs=10, timeout_s=60.0)).for_destination("billing")
    assert billing.queued_s == billing.free_s < 600 < billing.overdue_s


async def test_lateness_of_a_redriven_job_is_measured_from_the_redrive(
    pool: Database, insert: Insert, relay: Relay, empty_log
) -> None:
    job_id = await insert(**DEAD, holds_lane="false", created_at=YESTERDAY)
    await relay("dead", "redrive", str(job_id), "--yes")
    await empty_log()
    sample = await gauges(pool)
    assert sample["relay.backlog.lateness", ""] < 600 < sample["relay.backlog.age", ""]


async def test_lateness_of_a_redrive_that_the_migration_left_out_is_measured_from_the_upper_bound(
    pool: Database, insert: Insert, connection: Connection
) -> None:
    await insert(created_at=YESTERDAY, revived="true")
    await connection.execute("INSERT INTO outbox.redrive VALUES (0, now() - interval '1 h')")
    assert 3_600 <= (await gauges(pool))["relay.backlog.lateness", ""] < 7_200


@pytest.mark.usefixtures("replica")
async def test_dead_letters_and_other_entities_do_not_hide_a_late_entity(
    relay: Relay, insert: Insert, connection: Connection
) -> None:
    await relay("sync")
    for number in range(12):
        await insert("search", f"dead-{number}", **DEAD, created_at="now() - interval '6 d'")
    await connection.execute(
        "INSERT INTO outbox.job (destination, topic, entity_key, payload) "
        "SELECT 'billing', 'a', 'early-' || n, '{}' FROM generate_series(1, 300) AS n"
    )
    await insert(entity_key="late", created_at=YESTERDAY, **RUNNING)
    await insert(entity_key="late", **BLOCKED)
    found = (await relay("status", "--json")).json
    assert ("jobs_overdue", "billing") in {(each["code"], each["subject"]) for each in found["findings"]}
    assert "late" in {each["entity_key"] for each in found["lanes"]}


@pytest.mark.usefixtures("replica")
async def test_diagnosis_considers_deliveries_made_after_the_backlog_was_last_counted(
    relay: Relay, pool: Database, insert: Insert, connection: Connection
) -> None:
    await relay("sync")
    await insert(created_at=YESTERDAY, run_at=YESTERDAY)
    await add(connection, 2_100)
    await current_count(pool, every_s=0.0)
    await insert(**RUNNING)
    await insert(**{**DONE, "finished_at": "now()"})
    [finding] = (await diagnose(pool, ExpectedConfig({}, 0))).findings
    assert "raise `max_in_flight`" in finding.remedy


async def test_status_lists_a_blocked_entity_despite_older_dead_letters_that_block_nothing(
    relay: Relay, insert: Insert
) -> None:
    for number in range(12):
        await insert(entity_key=f"alone-{number}", **DEAD, created_at="now() - interval '6 d'")
    await insert(entity_key="held", **DEAD)
    await insert(entity_key="held", **BLOCKED)
    assert "held" in {each["entity_key"] for each in (await relay("status", "--json")).json["lanes"]}


async def test_status_lists_every_entity_that_has_blocked_jobs(relay: Relay, connection: Connection) -> None:
    await connection.execute(
        "INSERT INTO outbox.job (destination, topic, entity_key, payload) "
        "SELECT 'billing', 'a', CASE WHEN n <= 300 THEN 'early-' || n ELSE 'warehouse-' || n % 3 END, '{}' "
        "FROM generate_series(1, 600) AS n"
    )
    lanes = (await relay("status", "--json")).json["lanes"]
    assert sorted(each["entity_key"] for each in lanes) == ["warehouse-0", "warehouse-1", "warehouse-2"]


@pytest.mark.usefixtures("replica")
async def test_status_reports_a_repeatedly_failing_job_among_newer_retries(relay: Relay, insert: Insert) -> None:
    await relay("sync")
    for minutes in range(1, 14):
        how = {"attempts": "9", "created_at": YESTERDAY} if minutes == 7 else {"attempts": "1"}
        await insert(claims="9", run_at=f"now() + interval '{minutes} min'", **how)
    [finding] = (await relay("status", "--json")).json["findings"]
    assert finding["cause"].startswith("job 7 has failed 9 attempts")


@pytest.mark.usefixtures("replica")
async def test_status_reports_the_oldest_failing_job_when_attempt_counts_are_equal(
    relay: Relay, insert: Insert
) -> None:
    await relay("sync")
    failing = {"attempts": "3", "claims": "3"}
    await insert(run_at="now() + interval '7 min'", created_at="now() - interval '90 s'", **failing)
    for minutes in range(1, 14):
        await insert(run_at=f"now() + interval '{minutes} min'", **failing)
    findings = (await relay("status", "--json")).json["findings"]
    assert [each["cause"] for each in findings] == ["job 1 has failed 3 attempts"]


async def run_many(connection: Connection) -> None:
    """Adds more running jobs than any per-destination count reads."""
    await add(connection, 2_100)
    await connection.execute(
        "UPDATE outbox.job SET status = 'running', claims = 1, attempts = 1, locked_by = 'r1 1',"
        " locked_until = now() + interval '1 h'"
    )


@pytest.mark.usefixtures("replica")
@pytest.mark.parametrize(
    ("state", "cause"),
    [(EXPIRED, "a job's lease has expired"), (FAILED_OFTEN, "job 2101 has failed 8 attempts")],
    ids=["expired lease", "failing job"],
)
async def test_many_running_jobs_do_not_hide_an_expired_lease_or_a_failing_job(
    relay: Relay, insert: Insert, connection: Connection, state: dict[str, str], cause: str
) -> None:
    await relay("sync")
    await run_many(connection)
    await insert(**state)
    [finding] = (await relay("status", "--json")).json["findings"]
    assert finding["cause"].startswith(cause)


@pytest.mark.usefixtures("replica")
async def test_expired_lease_is_reported_while_a_transaction_holds_back_vacuum(
    relay: Relay, pool: Database, insert: Insert, connection: Connection, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("relay.operator.status.vacuum._HELD_S", 0.0)
    await relay("sync")
    await insert(**EXPIRED)
    async with connection.transaction():
        await connection.execute("SELECT FROM outbox.job FOR UPDATE")
        found = await diagnose(pool, ExpectedConfig({}, 0))
    assert found.vacuum_holder is not None
    assert [each.code for each in found.findings] == ["jobs_overdue"]


async def test_last_error_in_status_comes_from_the_newest_dead_letter(
    relay: Relay, insert: Insert, connection: Connection
) -> None:
    for age, detail in (("6 d", "answered 422"), ("1 h", "answered 401"), ("5 d", "answered 422")):
        job_id = await insert(**{**DEAD, "finished_at": f"now() - interval '{age}'"}, holds_lane="false")
        await record_failure(connection, job_id, detail)
    [billing] = (await relay("status", "--json")).json["destinations"]
    assert billing["last_error"]["detail"] == "answered 401"
