"""`relay job cancel` with filters: which jobs it cancels, and what happens to their lanes."""

from pathlib import Path

import pytest

from relay.operator.bulk.cancellation import WaitingJobs
from relay.operator.jobs.selection import Selection
from tests.integration.cli.jobs import DEAD, DONE, RUNNING, Insert, job_statuses
from tests.integration.cli.output import expected_report
from tests.integration.cli.running import Relay, run_with_prompt
from tests.integration.paging import SmallPages
from tests.support.queries import Connection, rows

BLOCKED = {"status": "'blocked'"}
OPERATIONS = "SELECT actor, verb, job_id, destination, detail FROM outbox.operation ORDER BY job_id"
JOBS = "SELECT j::text FROM outbox.job j ORDER BY id"


async def test_destination_filter_cancels_only_the_waiting_jobs_of_that_destination(
    relay: Relay, insert: Insert, connection: Connection
) -> None:
    waiting = [
        await insert(), await insert(run_at="now() + interval '9 h'"), await insert(claims="3", attempts="3"),
        await insert(priority="3"), await insert(entity_key="order-1"), await insert(entity_key="order-1", **BLOCKED),
        await insert(run_at="'20000-01-01'"),
    ]  # fmt: skip
    others = [
        await insert(**DONE), await insert(**DEAD, holds_lane="false"), await insert("search"),
        await insert(None, topic="nobody.asked"), await insert(entity_key="order-2", **DEAD, holds_lane="true"),
    ]  # fmt: skip
    before = await job_statuses(connection, *others)
    result = await relay("job", "cancel", "--destination", "billing", "--yes")
    assert (result.code, result.out, result.err) == (0, "7 matched: 7 cancelled (billing 7)\n", "")
    assert await job_statuses(connection, *waiting) == ["discarded"] * 7
    assert await job_statuses(connection, *others) == before


@pytest.mark.parametrize(
    ("arguments", "kinds"),
    [
        (["--destination", "search"], "cd"),
        (["--topic", "order.paid"], "ac"),
        (["--topic", "order.*"], "abc"),
        (["--entity", "order-1"], "bc"),
        (["--entity", "order-1", "--destination", "search"], "c"),
        (["--since", "2h"], "abd"),
        (["--until", "2h"], "c"),
        (["--since", "4h", "--until", "2h", "--topic", "order.*"], "c"),
        (["--topic", "*", "--limit", "3"], "abc"),
        (["--unrouted"], "u"),
        (["--unrouted", "--topic", "order.*"], ""),
    ],
)
async def test_job_is_canceled_only_if_every_filter_matches(
    relay: Relay, insert: Insert, connection: Connection, arguments: list[str], kinds: str
) -> None:
    jobs = {
        "a": await insert(),
        "b": await insert(entity_key="order-1", topic="order.sent"),
        "c": await insert("search", "order-1", created_at="now() - interval '3 h'"),
        "d": await insert("search", topic="invoice.sent"),
        "u": await insert(None, topic="nobody.asked"),
    }
    result = await relay("job", "cancel", *arguments, "--yes")
    remarks = [line for line in result.err.splitlines() if not line.startswith("relay: range: ")]
    assert (result.code, remarks) == (0, [])
    cancelled = await rows(connection, "SELECT id FROM outbox.job WHERE status = 'discarded'")
    names = {id_: kind for kind, id_ in jobs.items()}
    expected = "bca" if "--limit" in arguments else kinds
    assert {names[row[0]] for row in cancelled} == set(expected)


async def test_cancel_with_small_batches_misses_no_job(connection: Connection, database: str) -> None:
    """The jobs are spread over every index range that the scan reads, and some of them do not match the filter."""
    await insert_in_every_range(connection)
    async with SmallPages(database, name="test", pool_size=1) as pool:
        report = await WaitingJobs(pool, actor="test").cancel(Selection(topic="a"))
        unrouted = await WaitingJobs(pool, actor="test").cancel(Selection(topic="u", unrouted=True))
    assert (report.matched, report.changed, unrouted.changed) == (160, 160, 5)
    left = await rows(connection, "SELECT status, topic, count(*) FROM outbox.job GROUP BY 1, 2 ORDER BY 1, 2")
    assert left == [("discarded", "a", 160), ("discarded", "u", 5), ("pending", "b", 40), ("unrouted", "b", 5)]


async def insert_in_every_range(connection: Connection) -> None:
    await connection.execute(
        "INSERT INTO outbox.job (destination, entity_key, priority, run_at, topic, payload) "
        "SELECT (ARRAY['billing', 'search'])[d], nullif(e, 0), p, now(), topic, '{}' "
        "FROM generate_series(1, 2) d, generate_series(0, 4) e, generate_series(0, 3) p, "
        "unnest('{a,a,a,a,b}'::text[]) topic"
    )
    await connection.execute("UPDATE outbox.job SET attempts = 1, claims = 1 WHERE id % 2 = 0")
    await connection.execute(
        "INSERT INTO outbox.job (topic, payload) SELECT t, '{}' FROM unnest('{u,b}'::text[]) t, generate_series(1, 5)"
    )


async def test_remaining_jobs_of_an_entity_stay_in_order_after_a_cancel(
    relay: Relay, insert: Insert, connection: Connection
) -> None:
    head = await insert(entity_key="order-1")
    kept = await insert(entity_key="order-1", topic="order.kept", **BLOCKED)
    middle = await insert(entity_key="order-1", **BLOCKED)
    last = await insert(entity_key="order-1", topic="order.kept", **BLOCKED)
    assert (await relay("job", "cancel", "--topic", "order.paid", "--yes")).code == 0
    assert await job_statuses(connection, head, kept, middle, last) == ["discarded", "pending", "discarded", "blocked"]
    [transactions] = await rows(
        connection, "SELECT count(DISTINCT xmin::text) FROM outbox.job WHERE id = ANY (%s)", [head, kept]
    )
    assert transactions == (1,)


async def test_bulk_cancel_skips_running_jobs_and_counts_them_as_rejected(
    relay: Relay, insert: Insert, connection: Connection
) -> None:
    running = [await insert(**RUNNING), await insert(entity_key="order-1", **RUNNING)]
    behind = [await insert(entity_key="order-1", topic=topic, **BLOCKED) for topic in ("order.paid", "order.kept")]
    await insert("search", **RUNNING)
    result = await relay("job", "cancel", "--destination", "billing", "--topic", "order.paid", "--yes", "--json")
    assert result.code == 5
    message = "2 running: an in-flight request cannot be cancelled; try again later"
    assert result.err == f"relay: {message}\n"
    assert result.json == expected_report(
        "cancel", matched=3, changed=1, refused=2, destinations={"billing": 1}, reasons=[message]
    )
    assert await job_statuses(connection, *running, *behind) == ["running", "running", "discarded", "blocked"]


async def test_jobs_of_a_retired_destination_can_be_canceled(
    relay: Relay, insert: Insert, connection: Connection
) -> None:
    await connection.execute("INSERT INTO outbox.destination (name, topics, retired_at) VALUES ('old', '{}', now())")
    jobs = [await insert("old"), await insert("old", "order-1"), await insert("old", "order-1", **BLOCKED)]
    result = await relay("job", "cancel", "--destination", "old", "--yes")
    assert (result.code, result.out) == (0, "3 matched: 3 cancelled (old 3)\n")
    assert await job_statuses(connection, *jobs) == ["discarded"] * 3
    assert (await relay("job", "cancel", "--destination", "old", "--yes")).out == "0 matched: 0 cancelled\n"


async def test_bulk_cancel_accepts_an_unregistered_destination_that_has_jobs(
    relay: Relay, insert: Insert, connection: Connection
) -> None:
    job = await insert("made-up")
    assert (await relay("job", "cancel", "--destination", "made-up", "--yes")).code == 0
    assert await job_statuses(connection, job) == ["discarded"]
    result = await relay("job", "cancel", "--destination", "biling", "--yes")
    assert (result.code, result.out) == (5, "")
    assert "biling" in result.err


async def test_unrouted_option_cancels_only_unrouted_jobs(relay: Relay, insert: Insert, connection: Connection) -> None:
    unrouted = [await insert(None, topic="nobody.asked"), await insert(None, "order-1", topic="nobody.asked")]
    others = [await insert(topic="nobody.asked"), await insert(**RUNNING)]
    result = await relay("job", "cancel", "--unrouted", "--topic", "nobody.*", "--yes", "--json")
    assert (result.code, result.json) == (0, expected_report("cancel", matched=2, changed=2))
    assert await job_statuses(connection, *unrouted, *others) == ["discarded", "discarded", "pending", "running"]


async def test_cancel_dry_run_reports_the_outcome_and_changes_nothing(
    relay: Relay, insert: Insert, connection: Connection
) -> None:
    for n in range(3):
        await insert(entity_key=f"order-{n}")
        await insert(entity_key=f"order-{n}", **BLOCKED)
        await insert()
    await insert(**RUNNING)
    before = await rows(connection, JOBS)
    planned = await relay("job", "cancel", "--destination", "billing", "--dry-run", "--json")
    assert await rows(connection, JOBS) == before
    assert await rows(connection, OPERATIONS) == []
    done = await relay("job", "cancel", "--destination", "billing", "--yes", "--json")
    assert planned.code == done.code == 5
    assert planned.json == {**done.json, "dry_run": True}
    assert done.json["changed"] == len(await rows(connection, OPERATIONS)) == 9


async def test_bulk_cancel_records_the_actor_and_reason_for_each_job(
    relay: Relay, insert: Insert, connection: Connection
) -> None:
    head, behind = await insert(entity_key="order-1"), await insert(entity_key="order-1", **BLOCKED)
    await relay("job", "cancel", "--entity", "order-1", "--yes", "--by", "ada", "--why", "withdrawn")
    unrouted = await insert(None)
    await relay("job", "cancel", "--unrouted", "--yes", "--by", "ben")
    assert await rows(connection, OPERATIONS) == [
        ("ada", "cancel", head, "billing", {"was": "pending", "why": "withdrawn"}),
        ("ada", "cancel", behind, "billing", {"was": "blocked", "why": "withdrawn"}),
        ("ben", "cancel", unrouted, None, {"was": "unrouted"}),
    ]


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["--yes"], "nothing selected: pass an ID, a filter such as --destination, or --unrouted"),
        (["--limit", "1", "--yes"], "nothing selected: pass an ID, a filter such as --destination, or --unrouted"),
        (["1", "--topic", "a"], "an ID and filters cannot be combined"),
        (["1", "--unrouted"], "an ID and filters cannot be combined"),
        (["1", "--limit", "1"], "--limit and --rate cannot be combined with an ID"),
        (["1", "--rate", "1"], "--limit and --rate cannot be combined with an ID"),
        (["--unrouted", "--destination", "billing", "--yes"], "--unrouted and --destination cannot be combined"),
        (
            ["--destination", "billing"],
            "cannot ask for confirmation without a terminal: pass --yes, or --dry-run to preview",
        ),
        (["--since", "yesterday", "--yes"], "Invalid value for '--since'"),
    ],
)
async def test_invalid_cancel_arguments_are_a_usage_error_and_cancel_nothing(
    relay: Relay, insert: Insert, connection: Connection, arguments: list[str], message: str
) -> None:
    job = await insert(topic="a")
    assert job == 1
    result = await relay("job", "cancel", *arguments)
    assert (result.code, result.out) == (2, "")
    assert message in result.err
    assert await job_statuses(connection, job) == ["pending"]


@pytest.mark.parametrize(("reply", "code", "status"), [("y", 0, "discarded"), ("n", 1, "pending")])
async def test_bulk_cancel_shows_the_counts_before_asking_for_confirmation(
    insert: Insert, connection: Connection, database: str, configured: Path, reply: str, code: int, status: str
) -> None:
    job = await insert()
    ended, out, err = await run_with_prompt(
        reply, "job", "cancel", "--destination", "billing", "--json", database=database, configured=configured
    )
    assert err.startswith("1 matched: 1 would be cancelled (billing 1)\nCancel 1 job? [y/N]: ")
    assert (ended, bool(out)) == (code, code == 0)
    assert await job_statuses(connection, job) == [status]
