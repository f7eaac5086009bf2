"""Resending a time range of an endpoint's delivered jobs."""

import re
from datetime import timedelta

import pytest

from relay.errors import InvalidFieldError, NotFoundError, QuotaExceededError
from relay.operator.endpoints import resending, resending_delivered
from relay.operator.endpoints.resend_choice import LaterJobsError
from relay.operator.endpoints.resending import Resent
from relay.operator.endpoints.resending_delivered import DeliveredRange, preview, resend_delivered
from tests.integration.endpoints.commands import run_json, run_text
from tests.support.endpoints.installation import SECTION
from tests.support.endpoints.rows import (
    DEAD,
    DONE,
    create_endpoint,
    deliver_pending,
    delivered_ago,
    job,
    record_failure,
    with_policy,
)
from tests.support.queries import rows

HOUR = timedelta(hours=1)
LAST_HOUR = DeliveredRange(HOUR)


@pytest.fixture
async def name(acme):
    return await create_endpoint(acme)


@pytest.fixture
def _small_batches(monkeypatch):
    monkeypatch.setattr(resending, "MAX_JOBS", 2)
    monkeypatch.setattr(resending_delivered, "SCAN_SIZE", 3)


async def queued(connection):
    return [each for (each,) in await rows(connection, "SELECT id FROM outbox.job WHERE redrive ORDER BY id")]


async def test_resend_selects_by_time_and_topic(acme, name, connection):
    await job(connection, "acme", delivered_ago("7 h"))
    await job(connection, "acme", {**DONE, "created_at": "now() - interval '7 h'"})
    wanted = await job(connection, "acme", delivered_ago("5 h"))
    await job(connection, "acme", delivered_ago("4 h"), topic="invoice.sent")
    await job(connection, "acme", DONE)
    await resend_delivered(acme, name, DeliveredRange(6 * HOUR, HOUR, "order.*"))
    assert await queued(connection) == [wanted]


async def test_resend_selects_an_older_job_by_its_first_delivery(acme, name, connection):
    created = {"created_at": "now() - interval '9 h'"}
    early, late = [await job(connection, "acme", {**delivered_ago(age), **created}) for age in ("8 h", "3 h")]
    for job_id, age in ((early, "2 h"), (late, "0")):
        await resending.resend(acme, job_id)
        await deliver_pending(connection, age)
    await resend_delivered(acme, name, DeliveredRange(6 * HOUR, HOUR))
    assert await deliver_pending(connection) == [late]


async def test_resend_includes_a_delivered_job_that_died_in_an_earlier_resend(acme, name, connection):
    job_id = await job(connection, "acme", DONE)
    await resending.resend(acme, job_id)
    await connection.execute("UPDATE outbox.job SET status = 'dead', holds_lane = false, finished_at = now()")
    await resend_delivered(acme, name, LAST_HOUR)
    assert await deliver_pending(connection) == [job_id]


async def test_resend_skips_a_topic_that_the_endpoint_no_longer_subscribes_to(acme, name, connection):
    wanted = await job(connection, "acme", DONE)
    await job(connection, "acme", DONE, topic="invoice.sent")
    await connection.execute("SELECT outbox.change_endpoint('acme', %s, topics => '{order.*}')", [name])
    result = await resend_delivered(acme, name, LAST_HOUR)
    assert (await queued(connection), [warning.code for warning in result.warnings]) == ([wanted], ["unsubscribed"])


async def test_resend_excludes_other_tenants_endpoints_and_destinations(acme, globex, connection):
    name = await create_endpoint(acme, topics=["order.paid"])
    await create_endpoint(acme, topics=["invoice.sent"])
    await create_endpoint(globex)
    own = await job(connection, "acme", DONE)
    await job(connection, "acme", DONE, topic="invoice.sent")
    await job(connection, "acme", DONE, destination="billing")
    await job(connection, "globex", DONE)
    with pytest.raises(NotFoundError):
        await resend_delivered(globex, name, LAST_HOUR)
    await resend_delivered(acme, name, LAST_HOUR)
    assert await queued(connection) == [own]


async def test_resend_skips_jobs_that_are_undelivered_erased_or_unsendable(acme, name, connection, installation):
    for state in ({}, DEAD, {**DONE, "payload": "NULL"}):
        await job(connection, "acme", state)
    await job(connection, "acme", DONE, topic="invoice.sent")
    await connection.execute("DELETE FROM outbox.topic WHERE name = 'invoice.sent'")
    await run_text(installation, f"job erase {await job(connection, 'acme', DONE)} --why asked --yes")
    assert (await resend_delivered(acme, name, LAST_HOUR)).resent == 0
    assert await rows(connection, "SELECT FROM outbox.tenant_allowance") == []


@pytest.mark.usefixtures("_small_batches")
async def test_cursor_ends_and_resends_each_job_once_while_jobs_are_delivered_and_inserted(acme, name, connection):
    ids = [await job(connection, "acme", DONE) for _ in range(7)]
    resent, cursor = [], None
    for _ in range(4):
        cursor = (await resend_delivered(acme, name, LAST_HOUR, cursor)).cursor
        resent += await deliver_pending(connection)
        for _ in range(3):
            await job(connection, "acme", DONE)
    assert (resent, cursor) == (ids, None)


@pytest.mark.usefixtures("_small_batches")
async def test_cursor_continues_after_retention_has_deleted_jobs(acme, name, connection):
    ids = [await job(connection, "acme", DONE) for _ in range(5)]
    first = await resend_delivered(acme, name, LAST_HOUR)
    await connection.execute("DELETE FROM outbox.job WHERE id <> %s", [ids[3]])
    assert await resend_delivered(acme, name, LAST_HOUR, first.cursor) == Resent(1, None)


async def test_relative_range_does_not_move_between_calls(acme, name, connection):
    ids = [await job(connection, "acme", DONE) for _ in range(2)]
    first = await resend_delivered(with_policy(acme, resends_per_hour=1), name, LAST_HOUR)
    # This time was within the last hour at the first call, but not at the second.
    await connection.execute("UPDATE outbox.job SET created_at = now() - interval '1 h'")
    await resend_delivered(acme, name, LAST_HOUR, first.cursor)
    assert await queued(connection) == ids


@pytest.mark.usefixtures("_small_batches")
async def test_scan_skips_older_history_but_finds_a_job_before_a_long_transaction(acme, name, connection):
    for _ in range(9):
        await job(connection, "acme", delivered_ago("3 h"))
    await job(connection, "acme", DONE)
    await job(connection, "acme", {**DONE, "created_at": "now() - interval '3 h'"})
    assert await resend_delivered(acme, name, LAST_HOUR) == Resent(2, None)


@pytest.mark.usefixtures("_small_batches")
async def test_scan_skips_the_history_between_a_scheduled_job_and_the_range(acme, name, connection):
    await job(connection, "acme", {**DONE, "created_at": "now() - interval '4 h'"}, entity_key="order-1")
    for _ in range(9):
        await job(connection, "acme", delivered_ago("3 h"))
    await job(connection, "acme", DONE)
    assert await resend_delivered(acme, name, LAST_HOUR) == Resent(2, None)


@pytest.mark.usefixtures("_small_batches")
@pytest.mark.parametrize(("older", "others", "is_searched"), [(24, 5, True), (9, 24, True), (24, 24, False)])
async def test_scan_skips_the_history_while_another_tenant_is_busy(
    acme, globex, name, connection, monkeypatch, older, others, is_searched
):
    monkeypatch.setattr(resending_delivered, "LATE_CAP", 4)
    await create_endpoint(globex)
    for _ in range(older - 1):
        await job(connection, "acme", delivered_ago("3 h"))
    scheduled = await job(connection, "acme", {**DONE, "created_at": "now() - interval '3 h'"})
    await job(connection, "acme", delivered_ago("3 h"))
    for _ in range(others):
        await job(connection, "globex", delivered_ago("30 min"))
    recent = await job(connection, "acme", DONE)
    batch = await resend_delivered(acme, name, LAST_HOUR)
    assert (batch.cursor is None) == is_searched
    if batch.cursor:
        assert (await resend_delivered(acme, name, LAST_HOUR, batch.cursor)).cursor is None
    assert await queued(connection) == [scheduled, recent]


async def test_resend_stops_at_the_hourly_limit_and_continues_in_the_next_hour(acme, name, connection):
    ids, limited = [await job(connection, "acme", DONE) for _ in range(3)], with_policy(acme, resends_per_hour=2)
    first = await resend_delivered(limited, name, LAST_HOUR)
    with pytest.raises(QuotaExceededError):
        await resend_delivered(limited, name, LAST_HOUR, first.cursor)
    assert await queued(connection) == ids[:2]
    await connection.execute("UPDATE outbox.tenant_allowance SET ends_at = now()")
    assert await resend_delivered(limited, name, LAST_HOUR, first.cursor) == Resent(1, None)


@pytest.mark.parametrize(
    ("selection", "cursor", "field"),
    [
        (DeliveredRange(HOUR, 2 * HOUR), None, "until"),
        (DeliveredRange(HOUR, topic="order.piad"), None, "topic"),
        (DeliveredRange(HOUR, topic=""), None, "topic"),
        *((LAST_HOUR, cursor, "cursor") for cursor in ("7", "x" * 57, "1" * 57)),
    ],
)
async def test_invalid_input_names_its_field(acme, name, selection, cursor, field):
    with pytest.raises(InvalidFieldError) as raised:
        await resend_delivered(acme, name, selection, cursor)
    assert raised.value.field == field


async def test_command_prints_a_cursor_at_the_hourly_limit_and_continues_from_it(name, connection, installation):
    ids = [await job(connection, "acme", DONE) for _ in range(3)]
    await job(connection, "acme", DONE, topic="invoice.sent")
    installation.configure({}, endpoints={**SECTION, "resends_per_hour": 2})
    line = f"endpoint resend {name} --delivered --since 1h --until 0s --topic order.paid"
    [cursor] = re.findall(r"2 jobs will be sent again.* --cursor (\d+)", await run_text(installation, line, code=5))
    await deliver_pending(connection)
    await connection.execute("UPDATE outbox.tenant_allowance SET ends_at = now()")
    result = await run_json(installation, f"{line} --cursor {cursor}")
    assert (result["resent"], result["cursor"]) == (1, None)
    assert await queued(connection) == ids


@pytest.mark.parametrize(
    "options", ["--delivered", "7 --delivered", "7 --dry-run", "--since 1h --topic a", "--since 1h --until 1m"]
)
async def test_command_rejects_an_incomplete_selection(name, installation, options):
    assert "--delivered" in await run_text(installation, f"endpoint resend {name} {options}", code=2)


async def resend_to_the_end(scope, name, selection, connection):
    """Delivers each batch before the next one. Returns the delivered ids, and the resent and skipped counts."""
    delivered, batches = [], []
    while not batches or batches[-1].cursor:
        batches.append(await resend_delivered(scope, name, selection, batches[-1].cursor if batches else None))
        delivered += await deliver_pending(connection)
    return delivered, sum(batch.resent for batch in batches), sum(batch.skipped for batch in batches)


@pytest.mark.usefixtures("_small_batches")
async def test_entities_that_span_batches_are_counted_and_resent_once(acme, name, connection):
    ids = [await job(connection, "acme", DONE, entity_key=f"order-{n % 3}") for n in range(9)]
    previewed = await preview(acme, name, LAST_HOUR)
    assert (previewed.jobs, previewed.later_jobs) == (9, 0)
    assert await resend_to_the_end(acme, name, LAST_HOUR, connection) == ([*ids[::3], *ids[1::3], *ids[2::3]], 9, 0)


@pytest.mark.usefixtures("_small_batches")
async def test_job_that_was_refused_before_the_cursor_reached_it_is_not_resent_again(acme, name, connection):
    *_, refused = [await job(connection, "acme", DONE, entity_key=key) for key in ("order-1", "order-2", "order-1")]
    first = await resend_delivered(acme, name, LAST_HOUR)
    await record_failure(connection, refused)
    await deliver_pending(connection, "1 min")
    assert (await resend_delivered(acme, name, LAST_HOUR, first.cursor)).resent == 1


async def test_later_jobs_count_toward_the_quota_but_do_not_wait_for_it(acme, name, connection):
    ids = [await job(connection, "acme", DONE, entity_key=f"order-{n % 2}") for n in range(6)]
    limited = with_policy(acme, resends_per_hour=2)
    first = await resend_delivered(limited, name, LAST_HOUR)
    with pytest.raises(QuotaExceededError):
        await resend_delivered(limited, name, LAST_HOUR, first.cursor)
    assert (first.resent, await queued(connection)) == (3, ids[::2])


@pytest.mark.usefixtures("_small_batches")
@pytest.mark.parametrize("selection", [DeliveredRange(4 * HOUR, HOUR), DeliveredRange(4 * HOUR, topic="order.*")])
async def test_nothing_is_resent_if_any_batch_would_exceed_the_selection(acme, name, connection, selection):
    for number in range(5):
        await job(connection, "acme", delivered_ago("3 h"), entity_key=f"order-{number}")
    await job(connection, "acme", DONE, entity_key="order-4", topic="invoice.sent")
    with pytest.raises(LaterJobsError, match="1 later job of"):
        await resend_delivered(acme, name, selection)
    assert await queued(connection) == []


async def test_narrowed_range_needs_no_choice_if_other_entities_have_the_later_jobs(acme, name, connection):
    wanted = await job(connection, "acme", DONE, entity_key="order-1")
    await job(connection, "acme", DONE, entity_key="order-2", topic="invoice.sent")
    await resend_delivered(acme, name, DeliveredRange(HOUR, topic="order.*"))
    assert await queued(connection) == [wanted]


@pytest.mark.usefixtures("_small_batches")
async def test_narrowed_range_that_is_too_large_to_examine_needs_a_choice(acme, name, connection, monkeypatch):
    monkeypatch.setattr(resending_delivered, "MAX_BATCHES", 1)
    for _ in range(4):
        await job(connection, "acme", DONE)
    with pytest.raises(LaterJobsError, match="too large to check"):
        await resend_delivered(acme, name, DeliveredRange(HOUR, topic="order.*"))


async def test_jobs_before_an_erased_job_count_as_skipped_once(acme, name, connection, installation, monkeypatch):
    monkeypatch.setattr(resending, "MAX_JOBS", 3)
    ids = [await job(connection, "acme", DONE, entity_key=key) for key in "abcabbba"]
    await run_text(installation, f"job erase {ids[-1]} --why asked --yes")
    assert (await preview(acme, name, LAST_HOUR)).skipped == 2
    assert await resend_to_the_end(acme, name, LAST_HOUR, connection) == ([ids[1], *ids[4:7], ids[2]], 5, 2)


@pytest.mark.parametrize("selection", ["{first}", "--delivered --since 1h --topic order.paid"])
@pytest.mark.parametrize(
    ("option", "code", "message", "count"),
    [("", 5, "pass --with-later", 0), ("--force", 0, "1 job will be", 1), ("--with-later", 0, "2 jobs will be", 2)],
)
async def test_command_resends_later_jobs_outside_the_selection_only_as_chosen(
    name, connection, installation, selection, option, code, message, count
):
    ids = [await job(connection, "acme", DONE, entity_key="a", topic=topic) for topic in ("order.paid", "invoice.sent")]
    line = f"endpoint resend {name} {selection.format(first=ids[0])} {option}"
    assert message in await run_text(installation, line, code=code)
    assert await queued(connection) == ids[:count]


@pytest.mark.parametrize("options", ["", "--delivered", "--delivered --dry-run"])
async def test_command_exits_with_code_5_if_it_skips_a_job(name, connection, installation, options):
    await job(connection, "acme", DONE if options else DEAD, entity_key="a")
    newer = await job(connection, "acme", DONE, entity_key="a")
    await run_text(installation, f"job erase {newer} --why asked --yes")
    assert "1 job skipped" in await run_text(installation, f"endpoint resend {name} --since 1h {options}", code=5)


async def test_command_needs_no_choice_if_the_ids_include_the_later_jobs(name, connection, installation):
    ids = [await job(connection, "acme", DONE, entity_key="order-1") for _ in range(2)]
    assert (await run_json(installation, f"endpoint resend {name} {ids[1]} {ids[0]}"))["resent"] == 2
