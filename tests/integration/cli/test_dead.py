"""`relay dead list`, `relay dead show` and the filters that select dead letters."""

from collections.abc import Sequence
from datetime import UTC, datetime, timedelta

import pytest
import pytest_asyncio

from relay.database.connection.pool import Database
from relay.operator.bulk.dead_letters import DeadLetters
from relay.operator.jobs.selection import Selection
from tests.integration.cli.jobs import DEAD, DONE, Insert, record_failure
from tests.integration.cli.running import Relay
from tests.support.queries import Connection, rows

SKIPPED = {**DEAD, "holds_lane": "false"}
BLOCKING = {**DEAD, "holds_lane": "true"}


@pytest_asyncio.fixture
async def dead_letters(insert: Insert, connection: Connection) -> dict[str, int]:
    """Inserts one dead letter of each kind, a pending job and a delivered job. Returns the dead letter ids by kind."""
    made = {
        "plain": await insert(topic="order.paid", **SKIPPED),
        "blocking": await insert(entity_key="order-1", topic="order.sent", **BLOCKING),
        "skipped": await insert("search", "order-2", topic="order.sent.late", **SKIPPED),
        "fresh": await insert(
            "search", topic="invoice.sent", **{**SKIPPED, "finished_at": "now() - interval '10 min'"}
        ),
    }
    await record_failure(connection, made["plain"], "503 Service Unavailable", claim=11)
    await record_failure(connection, made["plain"], "404 Not \x1b[31mFound", claim=12)
    await record_failure(connection, made["blocking"], "503 Service Unavailable", claim=12)
    await insert(**DONE)
    await insert()
    return made


DIED = datetime(2026, 1, 2, 3, 4, 5, tzinfo=UTC)


async def listed(relay: Relay, *arguments: str) -> list[int]:
    return [each["id"] for each in (await relay("dead", "list", "--json", *arguments)).lines]


@pytest.mark.parametrize(
    ("selection", "kinds"),
    [
        (Selection(), ["plain", "blocking", "skipped", "fresh"]),
        (Selection(destination="search"), ["skipped", "fresh"]),
        (Selection(topic="order.sent"), ["blocking"]),
        (Selection(topic="order.*"), ["plain", "blocking", "skipped"]),
        (Selection(topic="order.sent.*"), ["skipped"]),
        (Selection(topic="*"), ["plain", "blocking", "skipped", "fresh"]),
        (Selection(entity_key="order-2"), ["skipped"]),
        (Selection(since=timedelta(hours=2)), ["fresh"]),
        (Selection(until=timedelta(hours=2)), ["plain", "blocking", "skipped"]),
        (Selection(since=DIED, until=DIED), ["plain", "blocking", "skipped"]),
        (Selection(since=DIED + timedelta(milliseconds=1), until=timedelta(hours=2)), []),
        (Selection(error="service UNAVAILABLE"), ["blocking"]),
        (Selection(error="status: 4"), ["plain"]),
        (Selection(error="503", destination="search"), []),
        (Selection(limit=3), ["plain", "blocking", "skipped"]),
    ],
)
async def test_each_filter_selects_the_matching_dead_letters(
    database: str, dead_letters: dict[str, int], selection: Selection, kinds: Sequence[str]
) -> None:
    async with Database(database, name="test", pool_size=1) as pool:
        found = await DeadLetters(pool, actor="test").find(selection)
    assert [job.id for job in found] == [dead_letters[kind] for kind in kinds]


async def test_dead_list_accepts_every_filter_as_a_command_line_option(
    relay: Relay, dead_letters: dict[str, int]
) -> None:
    filters = ("--destination", "billing", "--topic", "order.*", "--entity", "order-1", "--error", "503")
    times = ("--since", "2026-01-02T03:04:05", "--until", "2026-01-02T05:04:05+02:00")
    assert await listed(relay, *filters, *times) == [dead_letters["blocking"]]
    assert await listed(relay, "--since", "2h", "--limit", "1") == [dead_letters["fresh"]]


async def test_dead_list_shows_the_last_error_and_the_number_of_blocked_jobs(
    relay: Relay, dead_letters: dict[str, int], insert: Insert
) -> None:
    for _ in range(3):
        await insert(entity_key="order-1", status="'blocked'")
    result = await relay("dead", "list")
    assert (result.code, result.err) == (0, "")
    head, plain, blocking, skipped, _, count = result.out.splitlines()
    assert head.split() == ["ID", "DESTINATION", "TOPIC", "ENTITY", "DEAD", "SINCE", "ATTEMPTS", "BEHIND", "ERROR"]
    assert plain.split() == [
        str(dead_letters["plain"]), "billing", "order.paid", "-", "2026-01-02", "03:04:05Z", "12", "-",
        "status:", "404", "Not", "\\x1b[31mFound",
    ]  # fmt: skip
    assert blocking.split()[3:8] == ["order-1", "2026-01-02", "03:04:05Z", "12", "3"]
    assert skipped.split()[-3:] == ["12", "-", "-"]
    assert count == "4 dead letters"
    assert (await relay("dead", "list", "--limit", "2")).out.endswith(
        "2 dead letters; there may be more: try --limit 20\n"
    )


async def test_dead_list_prints_dead_letters_as_json(relay: Relay, dead_letters: dict[str, int]) -> None:
    assert (await relay("dead", "list", "--json", "--entity", "order-1")).json == {
        "id": dead_letters["blocking"], "destination": "billing", "topic": "order.sent", "entity_key": "order-1",
        "status": "dead", "holds_lane": True, "redrive": False, "attempts": 12,
        "finished_at": "2026-01-02T03:04:05+00:00", "error": "status: 503 Service Unavailable", "behind": 0,
        "retry_at": None, "discard_reason": None, "past_expiry": False, "tenant": None, "endpoint": None,
        "overtaken": False, "resending": False,
    }  # fmt: skip


async def test_dead_list_succeeds_when_there_are_no_dead_letters(relay: Relay) -> None:
    assert (await relay("dead", "list")).out == "0 dead letters\n"
    result = await relay("dead", "list", "--json")
    assert (result.code, result.out) == (0, "")


async def test_dead_list_accepts_an_unregistered_destination_only_if_it_has_dead_letters(
    relay: Relay, insert: Insert
) -> None:
    nobody = await insert("nobody", **SKIPPED)
    assert await listed(relay, "--destination", "nobody") == [nobody]
    result = await relay("dead", "list", "--destination", "biling")
    assert (result.code, result.err) == (5, "relay: there is no destination biling; did you mean billing?\n")


async def test_invalid_since_value_is_a_usage_error(relay: Relay) -> None:
    result = await relay("dead", "list", "--since", "2y")
    assert result.code == 2
    assert "'2y' is neither a time such as 2026-01-31T08:00Z nor an age such as 30m, 2h, 7d" in result.err


async def test_dead_show_command_prints_the_dead_letter_and_the_number_of_blocked_jobs(
    relay: Relay, dead_letters: dict[str, int], insert: Insert
) -> None:
    await insert(entity_key="order-1", status="'blocked'")
    result = await relay("dead", "show", str(dead_letters["blocking"]))
    assert (result.code, result.err) == (0, "")
    lines = result.out.splitlines()
    assert lines[0].endswith("503 Service Unavailable; it blocks the later jobs of its entity; redrive or discard it")
    assert lines[-3:] == ["  {}", "", "  later jobs blocked: 1"]
    shown = (await relay("dead", "show", str(dead_letters["blocking"]), "--json")).json
    assert (shown["behind"], shown["content"]["text"], len(shown["job"]["failures"])) == (1, "{}", 1)


async def test_job_id_may_have_a_leading_number_sign(relay: Relay, dead_letters: dict[str, int]) -> None:
    assert (await relay("dead", "show", f"#{dead_letters['blocking']}")).code == 0


async def test_dead_show_command_rejects_a_job_that_is_not_dead(relay: Relay, insert: Insert) -> None:
    job = await insert()
    result = await relay("dead", "show", str(job))
    assert (result.code, result.out) == (5, "")
    assert result.err == f"relay: job {job} is pending, not dead; see `relay job show {job}`\n"
    assert (await relay("dead", "show", "4711")).code == 5


async def test_paging_finds_each_dead_letter_once(connection: Connection, database: str) -> None:
    """The 6,300 dead letters across three destinations are more than a single statement reads."""
    await connection.execute(
        "INSERT INTO outbox.job (destination, topic, payload, status, finished_at, holds_lane, priority) "
        "SELECT 'd' || n % 3, 'a.' || n % 7, '{}', 'dead', now(), false, 1 FROM generate_series(1, 6300) AS n"
    )
    query = "SELECT id FROM outbox.job WHERE destination = ANY (%s) AND topic ~ %s ORDER BY destination, id"
    async with Database(database, name="test", pool_size=1) as pool:
        for chosen, names, topics in (
            (Selection(), ["d0", "d1", "d2"], "."),
            (Selection(destination="d1"), ["d1"], "."),
            (Selection(destination="d1", topic="a.3"), ["d1"], "a.3"),
            (Selection(topic="a.3"), ["d0", "d1", "d2"], "a.3"),
        ):
            found = [job.id for job in await DeadLetters(pool, actor="test").find(chosen)]
            assert found == [row[0] for row in await rows(connection, query, names, topics)]
        limited = await DeadLetters(pool, actor="test").find(Selection(destination="d2", limit=1500))
        assert [len(limited), {job.destination for job in limited}] == [1500, {"d2"}]
