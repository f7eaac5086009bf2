"""The full count: who takes it, how often, what lateness means, and how a count that was cut short is marked."""

import asyncio
import random
from collections.abc import AsyncIterator

import pytest

from relay.database.connection.pool import Database
from relay.database.statements import SQL
from relay.database.store.clock import Clock
from relay.maintenance.counting import current_count
from relay.maintenance.gauges import Sampler
from relay.operator.status import backlog
from relay.operator.status.snapshot import DestinationStatus, status
from relay.operator.status.traffic import traffic
from relay.telemetry.tally import Tally
from relay.web.admin import chart
from tests.integration.cli.conftest import DEAD, RUNNING, Connection, Insert, Relay, fail, rows, words

YESTERDAY = "now() - interval '1 d'"
BLOCKED = {"status": "'blocked'", "created_at": YESTERDAY}


@pytest.fixture
async def pool(database: str) -> AsyncIterator[Database]:
    async with Database(database, name="relay first") as opened:
        yield opened


async def add(connection: Connection, jobs: int) -> None:
    await connection.execute(
        "INSERT INTO outbox.job (destination, topic, payload) SELECT 'billing', 'a', '{}' FROM generate_series(1, %s)",
        (jobs,),
    )


async def on_a_page(pool: Database) -> DestinationStatus:
    [billing] = (await status(pool, 1)).destinations
    return billing


async def gauges(pool: Database) -> dict[tuple[str, str], float]:
    sampler = Sampler(pool, Tally([]), locked_by="a", clock=Clock(), every_s=lambda: 0.0, rng=random.Random(1))
    await sampler.renew()
    return {(each.name, each.reason): each.value for each in sampler.gauges}


async def test_a_page_marks_a_capped_number_until_a_replica_has_counted(pool: Database, connection: Connection) -> None:
    await add(connection, 2_500)
    before = await on_a_page(pool)
    await current_count(pool, every_s=0.0)
    after = await on_a_page(pool)
    assert [(each.due, each.capped) for each in (before, after)] == [(2_000, ["due"]), (2_500, [])]


@pytest.mark.parametrize(("counted", "age"), [(5, "1 s"), (2_500, "1 h")], ids=["before the backlog", "long ago"])
async def test_an_outdated_count_is_not_used(pool: Database, connection: Connection, counted: int, age: str) -> None:
    await add(connection, counted)
    await current_count(pool, every_s=0.0)
    await connection.execute("UPDATE outbox.backlog SET counted_at = now() - %s::interval", (age,))
    await add(connection, 2_500)
    assert (await on_a_page(pool)).capped == ["due"]


@pytest.mark.parametrize(("age_s", "is_replaced"), [(490, False), (510, True)])
async def test_a_count_is_replaced_only_after_fifty_times_its_duration(
    pool: Database, connection: Connection, age_s: int, *, is_replaced: bool
) -> None:
    await current_count(pool, every_s=0.0)
    await connection.execute(
        "UPDATE outbox.backlog SET took_s = 10, counted_at = now() - %s * interval '1 s'", (age_s,)
    )
    count = await current_count(pool, every_s=0.0)
    assert count is not None
    assert (count.age_s == 0) == is_replaced


async def test_replicas_that_start_together_count_once(pool: Database, connection: Connection) -> None:
    await asyncio.gather(*(current_count(pool, every_s=3_600.0) for _ in range(4)))
    assert await rows(connection, "SELECT ctid::text FROM outbox.backlog") == [("(0,1)",)]


async def test_a_count_that_times_out_postpones_the_next(
    database: str, connection: Connection, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(SQL, "backlog_count", b"SELECT pg_sleep(60)")
    async with Database(database, name="relay first", statement_timeout_s=0.5) as hurried:
        assert await current_count(hurried, every_s=0.0) is None
    assert await rows(connection, "SELECT complete, took_s >= 0.5 FROM outbox.backlog") == [(False, True)]


async def test_a_count_that_was_cut_short_is_marked_on_pages_gauges_and_charts(
    pool: Database, connection: Connection, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(backlog, "MOST", 5_500)
    await add(connection, 6_000)
    sample = await gauges(pool)
    assert (sample["relay.backlog.due", ""], sample["relay.count.capped", "due"]) == (5_500, 1)
    billing = await on_a_page(pool)
    assert (billing.due, "due" in billing.capped, billing.outlook) == (5_500, True, None)
    lines = chart.waiting(await traffic(pool, "1h")).lines
    assert (bool(lines["backlog"]), bool(lines["backlog capped"])) == (False, True)


async def test_a_rate_beyond_what_is_read_is_marked(relay: Relay, connection: Connection) -> None:
    await relay("sync")
    await connection.execute(
        "INSERT INTO outbox.job (destination, topic, payload, status, finished_at, holds_lane) "
        "SELECT 'billing', 'a', '{}', 'done', now() + interval '1 h', false FROM generate_series(1, 2100)"
    )
    assert words((await relay("status")).out.splitlines(), "billing")[8] == "2000.0+"


async def test_a_job_behind_its_own_entity_is_late_although_none_is_due(pool: Database, insert: Insert) -> None:
    await insert(entity_key="busy", **RUNNING)
    await insert(entity_key="busy", **BLOCKED)
    sample = await gauges(pool)
    assert ("relay.backlog.age", "") not in sample
    assert sample["relay.backlog.lateness", ""] == pytest.approx(86_400, abs=600)


@pytest.mark.parametrize(
    "holder",
    [DEAD, {"run_at": "now() + interval '1 d'", "scheduled_at": "now() + interval '1 d'"}],
    ids=["dead", "scheduled"],
)
async def test_jobs_that_cannot_be_sent_are_late_but_raise_no_alert(
    pool: Database, insert: Insert, holder: dict[str, str]
) -> None:
    await insert(entity_key="held", **holder)
    await insert(entity_key="held", **BLOCKED)
    assert ("relay.backlog.lateness", "") not in await gauges(pool)
    outlook = (await on_a_page(pool)).outlook
    assert outlook is not None
    assert outlook.late_s == pytest.approx(86_400, abs=600)


async def test_the_jobs_of_a_paused_destination_raise_no_alert(pool: Database, insert: Insert, relay: Relay) -> None:
    await relay("sync")
    await insert(created_at=YESTERDAY)
    await relay("pause", "billing", "--why", "maintenance")
    assert ("relay.backlog.lateness", "") not in await gauges(pool)


async def test_a_redriven_job_is_late_since_its_redrive(pool: Database, insert: Insert, relay: Relay) -> None:
    job_id = await insert(**DEAD, holds_lane="false", created_at=YESTERDAY)
    await relay("dead", "redrive", str(job_id), "--yes")
    sample = await gauges(pool)
    assert sample["relay.backlog.lateness", ""] < 600 < sample["relay.backlog.age", ""]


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
async def test_newer_retries_do_not_hide_a_job_that_keeps_failing(relay: Relay, insert: Insert) -> None:
    await relay("sync")
    for minutes in range(1, 14):
        how = {"attempts": "9", "created_at": YESTERDAY} if minutes == 7 else {"attempts": "1"}
        await insert(claims="9", run_at=f"now() + interval '{minutes} min'", **how)
    [finding] = (await relay("status", "--json")).json["findings"]
    assert finding["cause"].startswith("job 7 has failed 9 times")


@pytest.mark.usefixtures("replica")
async def test_newer_jobs_with_as_many_attempts_do_not_hide_it_either(relay: Relay, insert: Insert) -> None:
    await relay("sync")
    failing = {"attempts": "3", "claims": "3"}
    await insert(run_at="now() + interval '7 min'", created_at="now() - interval '90 s'", **failing)
    for minutes in range(1, 14):
        await insert(run_at=f"now() + interval '{minutes} min'", **failing)
    findings = (await relay("status", "--json")).json["findings"]
    assert [each["cause"] for each in findings] == ["job 1 has failed 3 times"]


async def test_the_last_error_is_that_of_the_newest_dead_letter(
    relay: Relay, insert: Insert, connection: Connection
) -> None:
    for age, detail in (("6 d", "answered 422"), ("1 h", "answered 401"), ("5 d", "answered 422")):
        job_id = await insert(**{**DEAD, "finished_at": f"now() - interval '{age}'"}, holds_lane="false")
        await fail(connection, job_id, detail)
    [billing] = (await relay("status", "--json")).json["destinations"]
    assert billing["last_error"]["detail"] == "answered 401"
