"""Operators can see which rule discarded a job, redrive a discarded job and test a filter."""

from pathlib import Path

from relay.cli.job_output import attempt_text
from relay.database.connection.pool import Database
from relay.operator.jobs.tail import recent_attempts
from tests.integration.cli.jobs import DEAD, DONE, Insert, job_statuses, record_failure
from tests.integration.cli.running import Relay, configure
from tests.support.queries import Connection, rows

ENDED = {"status": "'discarded'", "holds_lane": "false", "finished_at": "'2026-01-02 03:04:05+00'"}
FILTERED = {**ENDED, "discard_reason": "'filtered'"}
EXPIRED = {**ENDED, "discard_reason": "'expired'", "expires_at": "'2026-01-02 03:00:00+00'"}
SUPERSEDED = {**ENDED, "discard_reason": "'superseded'", "superseded_by": "7"}
BILLING = "topics: [order.paid]"


async def test_job_show_and_job_list_commands_include_the_discard_reason_and_superseding_job(
    relay: Relay, insert: Insert
) -> None:
    for columns in (EXPIRED, SUPERSEDED, FILTERED, {**EXPIRED, "expires_at": "NULL"}):
        await insert(key="k", **columns)
    shown = (await relay("job", "show", "k", "--json")).lines
    assert [each["why"].removeprefix("discarded at 2026-01-02 03:04:05Z as ").split("; ")[0] for each in shown] == [
        "expired, because its expires_at was 2026-01-02 03:00:00Z",
        "superseded by job 7",
        "filtered, because its payload did not pass the filter of billing",
        "expired, because it was older than the max_age_s of billing",
    ]
    assert (shown[1]["job"]["discard_reason"], shown[1]["job"]["superseded_by"]) == ("superseded", 7)
    [_, line] = (await relay("job", "list", "--discard-reason", "superseded")).out.splitlines()
    assert line.startswith("2   discarded: superseded by job 7  billing")


async def test_discarded_job_can_be_requeued_with_the_command_that_its_explanation_suggests(
    relay: Relay, insert: Insert, connection: Connection
) -> None:
    for job_id in (await insert(**FILTERED), await insert(entity_key="e", **SUPERSEDED)):
        _, command, _ = (await relay("job", "show", str(job_id), "--json")).json["why"].split("`")
        assert (await relay(*command.split()[1:], "--yes")).code == 0
        assert await job_statuses(connection, job_id) == ["pending"]


async def test_tail_shows_a_discard_separately_from_the_last_attempt_of_the_job(
    database: str, insert: Insert, connection: Connection
) -> None:
    await record_failure(connection, await insert(claims="1", attempts="1", **SUPERSEDED), "answered 503")
    await insert(**ENDED)
    async with Database(database, name="test") as pool:
        failed, discarded = sorted(
            await recent_attempts(pool, destination=None, entity_key=None, limit=10), key=lambda each: each.key
        )
    assert failed.key != discarded.key
    assert "billing job 1 order.paid: " in attempt_text(discarded)
    assert "discarded as superseded by job 7" in attempt_text(discarded)


async def test_discarded_job_can_be_redriven_but_needs_force_if_out_of_order(
    relay: Relay, insert: Insert, connection: Connection
) -> None:
    ids = [await insert(**FILTERED), await insert(entity_key="e", **FILTERED)]
    others = [await insert(**EXPIRED), await insert(**ENDED), await insert("search", **FILTERED)]
    await insert(entity_key="e", **DONE)
    redrive = ("dead", "redrive", "--destination", "billing", "--discard-reason", "filtered", "--yes", "--json")
    plain = await relay(*redrive)
    assert (plain.code, plain.json["changed"], plain.json["overtaken"]) == (5, 1, 1)
    assert (await relay(*redrive, "--force")).code == 0
    pending = "SELECT id, redrive, revived, discard_reason FROM outbox.job WHERE status = 'pending' ORDER BY id"
    assert await rows(connection, pending) == [(ids[0], False, True, None), (ids[1], True, True, None)]
    assert (await relay("dead", "redrive", *map(str, others[:2]), "--yes")).code == 5
    assert await job_statuses(connection, *others) == ["pending", "discarded", "discarded"]


async def test_discarded_job_cannot_be_redriven_after_erasure(
    relay: Relay, insert: Insert, connection: Connection
) -> None:
    erased, by_an_earlier_release = await insert(**FILTERED), await insert(**FILTERED)
    assert (await relay("job", "erase", "1", "2", "--yes", "--why", "asked")).code == 0
    await connection.execute(
        "UPDATE outbox.job SET discard_reason = 'filtered', finished_at = '2020-01-01' WHERE id = %s",
        [by_an_earlier_release],
    )
    await connection.execute("DELETE FROM outbox.operation")
    assert (await relay("dead", "redrive", "1", "2", "--yes", "--force")).code == 5
    assert await job_statuses(connection, erased, by_an_earlier_release) == ["discarded", "discarded"]


async def test_discarded_job_with_an_empty_body_is_not_mistaken_for_an_erased_job(
    relay: Relay, insert: Insert, connection: Connection
) -> None:
    job_id = await insert(**FILTERED)
    await connection.execute("UPDATE outbox.job SET payload = NULL, body = '', entity_key = NULL, finished_at = now()")
    assert (await relay("dead", "redrive", str(job_id), "--yes")).code == 0
    assert await job_statuses(connection, job_id) == ["pending"]


async def test_redrive_and_replay_dry_runs_count_jobs_past_their_expiry(
    relay: Relay, insert: Insert, configured: Path
) -> None:
    configure(configured, BILLING, f"{BILLING}\n    max_age_s: 1h")
    for status in ({**DEAD, "holds_lane": "false"}, {**DONE, "finished_at": "now()"}):
        for columns in (
            {"expires_at": "now()"},
            {"created_at": "now() - interval '2 h'"},
            {"expires_at": "'infinity'"},
        ):
            await insert(**status, **columns)
    redrive = await relay("dead", "redrive", "--all", "--dry-run")
    assert redrive.out == "3 matched: 3 would be redriven (billing 3), 2 of them past their expiry\n"
    replay = await relay("replay", "--destination", "billing", "--dry-run", "--json")
    assert (replay.json["jobs"], replay.json["past_expiry"]) == (3, 2)
    assert "2 jobs past their expiry would be sent too" in replay.err


async def test_backfill_warns_about_jobs_that_a_rule_discarded_at_the_source(relay: Relay, insert: Insert) -> None:
    await insert(**FILTERED, routed="true")
    await insert(routed="true")
    await relay("sync")
    result = await relay("backfill", "search", "--from", "billing")
    assert (
        "warning: search will not receive 1 past job that billing had discarded as expired, superseded or filtered"
        in result.err
    )


async def test_try_filter_command_evaluates_recent_jobs_and_changes_nothing(
    relay: Relay, insert: Insert, connection: Connection, configured: Path
) -> None:
    for total in (500, 5, 100, 7):
        await insert(payload=f'{{"total": {total}}}')
    await insert(claims="1", body="'<a/>'")
    await connection.execute("UPDATE outbox.job SET payload = NULL WHERE body IS NOT NULL")
    await insert("search")
    large = "{path: $.total, gte: 100}"
    tried = (await relay("try-filter", "billing", "--filter", large, "--limit", "4", "--json")).json
    assert (tried["passed"], tried["filtered"], tried["unreadable"]) == ([3], [4, 2], [5])
    configure(configured, BILLING, f"{BILLING}\n    filter: {large}")
    assert (await relay("try-filter", "billing")).out.splitlines() == [
        '5 jobs for billing tested with {"path": "$.total", "gte": 100}',
        "WOULD BE                JOBS  NEWEST",
        "sent                    2     3 1",
        "filtered                2     4 2",
        "sent (unreadable body)  1     5",
    ]
    assert set(await job_statuses(connection, *range(1, 7))) == {"pending"}


async def test_invalid_filter_is_rejected_with_its_line_number(relay: Relay, configured: Path) -> None:
    tried = await relay("try-filter", "billing", "--filter", "any:\n  - {path: total, gte: 100}")
    assert (tried.code, tried.err.partition("; ")[0].partition(" such as")[0]) == (
        2,
        "relay: --filter:2: any[0].path: expected a path",
    )
    configure(configured, BILLING, f"{BILLING}\n    filter:\n      path: $.total\n      above: 100")
    checked = await relay("check")
    assert checked.code == 1
    assert "relay.yaml:8: destinations.billing.filter.above: unknown key" in checked.out
