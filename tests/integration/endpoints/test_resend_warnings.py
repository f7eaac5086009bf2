"""A resend of delivered jobs warns if the receiver may not end up with every event and the newest states."""

import random
from datetime import timedelta

import pytest

from relay.config.sections import RetentionSection
from relay.maintenance.deletion import prune_jobs
from relay.maintenance.retention import Pruner
from relay.model.served import ServedDestinations
from relay.operator.endpoints import resending, resending_delivered
from relay.operator.endpoints.resending_delivered import DeliveredRange, preview, resend_delivered
from tests.integration.endpoints.commands import run_json, run_text
from tests.support.endpoints.rows import DEAD, DONE, create_endpoint, deliver_pending, delivered_ago, job
from tests.support.queries import value

HOUR = timedelta(hours=1)
DAY_S = 86_400
RUNNING = {"status": "'running'", "claims": "1", "attempts": "1", "locked_by": "'one 1'", "locked_until": "now()"}


@pytest.fixture
async def name(acme):
    return await create_endpoint(acme)


@pytest.fixture
async def _resent_job_outlives_newer_jobs(acme, name, connection):  # noqa: ARG001 - the endpoint must exist
    first, *_ = [await job(connection, "acme", delivered_ago("30 h"), entity_key="order-1") for _ in range(3)]
    await resending.resend(acme, first)
    await deliver_pending(connection, "10 h")
    assert (await prune_jobs(acme.database, DAY_S, limit=10)).rows == 2


async def start_retention(scope, done_s):
    """Runs the first retention step of a replica that has just started."""
    settings, served = RetentionSection(done_s=done_s), ServedDestinations()
    await Pruner(
        scope.database, served, lambda: settings, wake=lambda _: None, rng=random.Random(1), serves_endpoints=True
    ).step()


async def codes(scope, name, since):
    return [warning.code for warning in (await preview(scope, name, DeliveredRange(since))).warnings]


@pytest.mark.usefixtures("_resent_job_outlives_newer_jobs")
@pytest.mark.parametrize(
    ("hours", "expected", "jobs"), [(31, ["incomplete_history"], 1), (29, ["resent_earlier"], 0), (9, [], 0)]
)
async def test_history_starts_after_the_last_deleted_job(acme, name, hours, expected, jobs):
    previewed = await preview(acme, name, DeliveredRange(hours * HOUR))
    assert ([warning.code for warning in previewed.warnings], previewed.found.jobs) == (expected, jobs)


async def test_long_range_gets_no_warning_if_no_delivered_endpoint_job_was_deleted(acme, name, connection):
    await job(connection, "acme", delivered_ago("30 h"), destination="billing")
    await job(connection, "acme", {**delivered_ago("30 h"), "status": "'discarded'", "locked_by": "NULL"})
    await job(connection, "acme", DONE)
    assert (await prune_jobs(acme.database, DAY_S, limit=10)).rows == 2
    assert await codes(acme, name, 1_000 * HOUR) == []


async def test_endpoint_that_is_newer_than_the_deleted_jobs_gets_no_warning(acme, globex, connection):
    await create_endpoint(globex)
    await job(connection, "globex", delivered_ago("30 h"))
    name = await create_endpoint(acme)
    assert (await prune_jobs(acme.database, DAY_S, limit=10)).rows == 1
    assert await codes(acme, name, 1_000 * HOUR) == []


@pytest.mark.parametrize(
    ("command", "state", "expected"),
    [("erase", DONE, ["withdrawn"]), ("cancel", DONE, ["withdrawn"]), ("erase", DEAD, []), ("cancel", DEAD, [])],
)
async def test_delivered_job_that_was_erased_or_canceled_gets_a_warning(
    acme, name, connection, installation, command, state, expected
):
    await job(connection, "acme", DONE, entity_key="order-1")
    newer = await job(connection, "acme", state, entity_key="order-1")
    if command == "cancel":
        await resending.resend(acme, newer)
    await run_text(installation, f"job {command} {newer} --why asked" + " --discard --yes" * (command == "erase"))
    assert await codes(acme, name, HOUR) == expected


@pytest.mark.parametrize(("entity_key", "expected"), [("order-1", True), ("order-2", False)])
async def test_end_time_gets_a_warning_only_if_it_omits_a_job_of_a_selected_entity(
    acme, name, connection, entity_key, expected
):
    await job(connection, "acme", delivered_ago("3 h"), entity_key="order-1")
    await job(connection, "acme", DONE, entity_key=entity_key)
    assert (await preview(acme, name, DeliveredRange(4 * HOUR, HOUR))).found.omits_newer == expected


@pytest.mark.parametrize(
    ("age", "state", "expected"), [("0", "active", ["newer_first"]), ("0", "paused", []), ("5 min", "active", [])]
)
async def test_preview_of_several_batches_warns_about_live_traffic(
    acme, name, connection, monkeypatch, age, state, expected
):
    monkeypatch.setattr(resending, "MAX_JOBS", 1)
    for key in ("order-1", "order-2"):
        await job(connection, "acme", delivered_ago(age), entity_key=key)
    await connection.execute("UPDATE outbox.endpoint SET state = %s", [state])
    assert await codes(acme, name, HOUR) == expected


async def test_longer_retention_does_not_bring_back_the_history(acme, name, connection):
    await job(connection, "acme", delivered_ago("30 h"))
    await prune_jobs(acme.database, DAY_S, limit=10)
    await job(connection, "acme", delivered_ago("200 h"))
    await prune_jobs(acme.database, 7 * DAY_S, limit=10)
    assert await codes(acme, name, 31 * HOUR) == ["incomplete_history"]


async def test_history_is_incomplete_if_jobs_are_deleted_on_delivery(acme, name):
    await prune_jobs(acme.database, 0, limit=10)
    assert await codes(acme, name, HOUR) == ["incomplete_history"]


async def test_jobs_that_are_deleted_on_delivery_between_retention_steps_get_a_warning(acme, connection):
    await start_retention(acme, 0)
    name = await create_endpoint(acme)
    previewed = await preview(acme, name, DeliveredRange(await value(connection, "SELECT now()")))
    assert [warning.code for warning in previewed.warnings] == ["incomplete_history"]
    assert previewed.found.pruned_at <= await value(connection, "SELECT now()")


@pytest.mark.parametrize(
    ("upgraded", "created", "hours", "expected"),
    [
        ("0", "30 d", 6, ["incomplete_history"]),
        ("5 h", "30 d", 2, ["incomplete_history"]),
        ("0", "30 d", 0.5, []),
        ("0", "30 min", 6, []),
        ("40 d", "30 d", 6, []),
    ],
)
async def test_history_accounts_for_the_configured_retention_before_an_upgrade(
    acme, name, connection, upgraded, created, hours, expected
):
    await connection.execute("UPDATE outbox.migration SET applied_at = now() - %s::interval", [upgraded])
    await connection.execute("UPDATE outbox.endpoint SET created_at = now() - %s::interval", [created])
    await start_retention(acme, 3_600)
    assert await codes(acme, name, hours * HOUR) == expected


async def test_dead_letter_that_was_delivered_after_its_deleted_successor_gets_a_warning(acme, name, connection):
    first = await job(connection, "acme", {**DEAD, "created_at": "now() - interval '31 h'"}, entity_key="order-1")
    await job(connection, "acme", delivered_ago("30 h"), entity_key="order-1")
    await resending.resend(acme, first)
    await deliver_pending(connection)
    await prune_jobs(acme.database, DAY_S, limit=10)
    assert await codes(acme, name, HOUR) == ["newer_deleted"]


async def test_second_resend_of_a_job_that_was_scheduled_before_the_history_gets_no_warning(acme, name, connection):
    await job(connection, "acme", {**DONE, "created_at": "now() - interval '40 h'"}, entity_key="order-1")
    await job(connection, "acme", delivered_ago("30 h"))
    await prune_jobs(acme.database, DAY_S, limit=10)
    assert (await resend_delivered(acme, name, DeliveredRange(HOUR))).resent == 1
    await deliver_pending(connection)
    assert await codes(acme, name, HOUR) == []


@pytest.mark.parametrize(("entity_key", "expected"), [("order-1", ["newer_first"]), ("order-2", [])])
async def test_running_job_of_a_selected_entity_gets_a_warning(acme, name, connection, entity_key, expected):
    await job(connection, "acme", DONE, entity_key="order-1")
    await job(connection, "acme", RUNNING, entity_key=entity_key)
    assert await codes(acme, name, HOUR) == expected


@pytest.mark.parametrize(("entity_key", "expected"), [("order-2", ["newer_first"]), ("order-3", [])])
async def test_job_that_is_delivered_before_the_cursor_reaches_its_entity_gets_a_warning(
    acme, name, connection, monkeypatch, entity_key, expected
):
    monkeypatch.setattr(resending, "MAX_JOBS", 1)
    for key in ("order-1", "order-2"):
        await job(connection, "acme", DONE, entity_key=key)
    first = await resend_delivered(acme, name, DeliveredRange(HOUR))
    await job(connection, "acme", DONE, entity_key=entity_key)
    second = await resend_delivered(acme, name, DeliveredRange(HOUR), first.cursor)
    assert [warning.code for warning in second.warnings] == expected


@pytest.mark.parametrize(("entity_key", "expected"), [("order-2", ["newer_first"]), ("order-1", []), ("order-9", [])])
async def test_new_job_beyond_the_batch_gets_a_warning_if_an_older_job_is_resent_after_it(
    acme, name, connection, monkeypatch, entity_key, expected
):
    monkeypatch.setattr(resending_delivered, "SCAN_SIZE", 2)
    for number in range(7):
        await job(connection, "acme", delivered_ago("5 min"), entity_key=f"order-{number}")
    batch, found = await resend_delivered(acme, name, DeliveredRange(HOUR)), []
    await deliver_pending(connection)
    await job(connection, "acme", DONE, entity_key=entity_key)
    previewed = await preview(acme, name, DeliveredRange(HOUR), batch.cursor)
    while batch.cursor:
        batch = await resend_delivered(acme, name, DeliveredRange(HOUR), batch.cursor)
        found += batch.warnings
    assert [warning.code for warning in found] == [warning.code for warning in previewed.warnings] == expected


@pytest.mark.parametrize(("state", "expected"), [("active", ["newer_first"]), ("paused", [])])
async def test_too_many_new_jobs_to_compare_get_a_warning_unless_the_endpoint_stayed_paused(
    acme, name, connection, monkeypatch, state, expected
):
    monkeypatch.setattr(resending, "MAX_JOBS", 1)
    monkeypatch.setattr(resending_delivered, "NEW_CAP", 2)
    for key in ("order-1", "order-2"):
        await job(connection, "acme", DONE, entity_key=key)
    await connection.execute("UPDATE outbox.endpoint SET state = %s", [state])
    first = await resend_delivered(acme, name, DeliveredRange(HOUR))
    for _ in range(3):
        await job(connection, "acme", entity_key="order-3")
    second = await resend_delivered(acme, name, DeliveredRange(HOUR), first.cursor)
    assert [warning.code for warning in second.warnings] == expected


@pytest.mark.usefixtures("_resent_job_outlives_newer_jobs")
@pytest.mark.parametrize(("option", "result", "queued"), [("--dry-run", "would", 0), ("", "will", 1)])
async def test_command_warns_about_an_incomplete_history(name, connection, installation, option, result, queued):
    printed = await run_text(installation, f"endpoint resend {name} --delivered --since 31h {option}")
    assert "warning: the history is complete only from" in printed
    assert f"1 job {result} be sent again" in printed
    assert await value(connection, "SELECT count(*) FROM outbox.job WHERE status = 'pending'") == queued


@pytest.mark.usefixtures("_resent_job_outlives_newer_jobs")
async def test_command_reports_the_history_start_without_a_warning_for_a_later_range(name, installation):
    result = await run_json(installation, f"endpoint resend {name} --delivered --since 9h")
    assert (result["warnings"], result["history_start"] is None) == ([], False)
