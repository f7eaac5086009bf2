"""`relay timer` lists and cancels timers, and `relay job erase` deletes the timers of an entity."""

import pytest

from relay.operator.timers import SCAN_SIZE
from tests.integration.cli.running import run_with_prompt
from tests.integration.cli.shards import _second, dsns, query, shards
from tests.support.queries import column, rows
from tests.support.schema.rows import connected

__all__ = ["_second", "dsns", "shards"]  # fixtures

SCHEDULE = "SELECT outbox.schedule(%s, %s, now() + %s * interval '1 day', '{}', entity_key => %s, tenant => %s)"
NAMES = "SELECT name FROM outbox.timer ORDER BY name"
ERASE = ("job", "erase", "--entity", "ada", "--why", "request 17")


@pytest.fixture
async def _timers(connection):
    for timer in (
        ("order.reminder", "a", 3, "ada", None),
        ("order.reminder", "b", 1, None, "acme"),
        ("order.expired", "c", 2, "eve", "globex"),
        ("trial.ended", "d", 4, None, "acme"),
    ):
        await connection.execute(SCHEDULE, timer)
    await connection.execute("UPDATE outbox.timer SET failed_at = now(), error = E'no\\x1b[2J' WHERE name = 'd'")


pytestmark = pytest.mark.usefixtures("_timers")


async def test_timer_list_shows_timers_that_failed_to_fire_first_and_the_rest_by_due_time(relay):
    result = await relay("timer", "list", "--limit", "3")
    assert [line.split()[2:] for line in result.out.splitlines()[1:]] == [
        ["trial.ended", "d", "acme", "-", "set", "aside:", r"no\x1b[2J"],
        ["order.reminder", "b", "acme", "-", "waiting"],
        ["order.expired", "c", "globex", "eve", "waiting"],
    ]
    assert "more timers match" in result.err


@pytest.mark.parametrize(
    ("filters", "names"),
    [
        ("--topic order.*", "bca"),
        ("--topic order.reminder --name a", "a"),
        ("--tenant acme", "db"),
        ("--entity eve", "c"),
        ("--destination billing", ""),
        ("--set-aside", "d"),
    ],
)
async def test_filter_selects_the_same_timers_for_list_and_cancel(relay, connection, filters, names):
    assert [each["name"] for each in (await relay("timer", "list", "--json", *filters.split())).lines] == list(names)
    cancelled = await relay("timer", "cancel", "--yes", *filters.split())
    assert (cancelled.code, cancelled.out) == (0, f"{len(names)} matched: {len(names)} cancelled\n")
    assert await column(connection, NAMES) == sorted(set("abcd") - set(names))


async def test_timer_list_and_cancel_continue_beyond_the_first_batch(relay, connection):
    many = (
        "SELECT outbox.schedule('a', n::text, now() + '9 d' - n * interval '1 s', '{}') FROM generate_series(1, %s) n"
    )
    await connection.execute(many, [SCAN_SIZE + 1])
    listed = await relay("timer", "list", "--topic", "*", "--limit", "5", "--json")
    assert [each["name"] for each in listed.lines] == [*"dbca", str(SCAN_SIZE + 1)]
    assert (await relay("timer", "cancel", "--topic", "a", "--yes", "--json")).json["changed"] == SCAN_SIZE + 1
    assert await column(connection, NAMES) == list("abcd")


async def test_audit_log_records_which_timer_was_canceled(relay):
    await relay("timer", "cancel", "--name", "b", "--yes", "--why", "paid")
    operation = (await relay("operations", "--json")).json
    assert operation["detail"].pop("run_at")
    assert (operation["verb"], operation["detail"]) == (
        "timer cancel",
        {"topic": "order.reminder", "tenant": "acme", "name": "b", "why": "paid"},
    )


async def test_timer_cancel_requires_a_filter_and_a_confirmation(relay, connection, database, configured):
    cancel = ("timer", "cancel", "--tenant", "acme")
    assert [(await relay(*each)).code for each in (("timer", "cancel", "--yes"), cancel)] == [2, 2]
    assert (await relay(*cancel, "--dry-run")).out == "2 matched: 2 would be cancelled\n"
    _, _, asked = await run_with_prompt("n", *cancel, database=database, configured=configured)
    assert "Cancel 2 timers?" in asked
    assert await column(connection, NAMES) == list("abcd")


async def test_timer_cancel_skips_a_timer_locked_by_a_producer(relay, connection, database):
    async with connected(database) as producer, producer.transaction():
        await producer.execute(SCHEDULE, ("order.reminder", "b", 9, None, "acme"))
        result = await relay("timer", "cancel", "--tenant", "acme", "--yes")
    assert (result.code, result.out) == (5, "2 matched: 1 cancelled\n")
    assert "1 timer skipped: locked" in result.err
    assert await column(connection, NAMES) == list("abc")


async def test_timer_list_covers_every_database(dsns, shards, connection):
    await connection.execute("DELETE FROM outbox.timer WHERE name <> 'a'")
    shards.configure(dsns)
    query(dsns["south"], "SELECT outbox.schedule('a', 'z', now(), '{}')")
    listed = (await shards("timer", "list", "--json")).lines
    assert [(each["database"], each["name"]) for each in listed] == [("north", "a"), ("south", "z")]
    assert "the next timer is due at" in (await shards("status")).out


async def test_erase_without_the_discard_option_does_not_delete_a_timer(relay, connection):
    refused = await relay(*ERASE, "--yes")
    assert (refused.code, refused.out) == (5, "1 matched: 0 erased, 1 refused\n")
    assert "1 timer not fired: pass --discard to delete timers too" in refused.err
    assert await column(connection, NAMES) == list("abcd")


async def test_erase_confirms_deleting_a_timer_and_omits_its_name_from_the_audit_log(connection, database, configured):
    code, out, asked = await run_with_prompt("y", *ERASE, "--discard", database=database, configured=configured)
    assert (code, "Erase 0 jobs and 1 timer?" in asked) == (0, True)
    assert out.endswith("1 matched: 0 erased, 1 timer deleted\n")
    assert await column(connection, NAMES) == list("bcd")
    assert await rows(connection, "SELECT verb, detail - 'run_at' FROM outbox.operation") == [
        ("timer erase", {"topic": "order.reminder", "why": "request 17"})
    ]


async def test_erase_by_idempotency_key_deletes_the_timer_but_erase_by_job_id_does_not(relay, connection, insert):
    [key] = await column(connection, "SELECT idempotency_key FROM outbox.timer WHERE name = 'b'")
    for selection in (["--idempotency-key", key], [str(await insert(entity_key="ada"))]):
        assert (await relay("job", "erase", *selection, "--discard", "--yes", "--why", "request 17")).code == 0
    assert await column(connection, NAMES) == list("acd")


async def test_status_and_job_list_for_an_entity_mention_timers(relay):
    assert "the next timer is due at" in (await relay("status")).out
    assert "`relay timer list --entity 'a b'`" in (await relay("job", "list", "--entity", "a b")).err
