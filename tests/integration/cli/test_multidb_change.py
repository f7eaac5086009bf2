"""Commands that change every database in a multi-database configuration."""

import pytest
from psycopg.conninfo import make_conninfo

from tests.integration.cli.shards import UNREACHABLE_DSN, Shards, _second, dsns, query, shards
from tests.support.databases import dbname, silent_server

__all__ = ["_second", "dsns", "shards"]  # fixtures

REGISTERED = "SELECT name FROM outbox.destination WHERE retired_at IS NULL ORDER BY name"
PAUSED = "SELECT name FROM outbox.destination WHERE paused_why IS NOT NULL"
BOTH = [("billing",), ("search",)]
NO_ROWS = "SELECT 'a' AS name, 'a' AS dbname WHERE false"


async def test_migrate_continues_after_an_unreachable_database_and_can_be_rerun(
    shards: Shards, dsns: dict[str, str], new_database: str
) -> None:
    named = {"north": new_database, "south": dsns["south"]}
    shards.configure(named)
    behind = await shards("migrate", "--check")
    assert behind.code == 1
    assert "north: the database has no outbox schema; run `relay migrate --database north`" in behind.out
    shards.configure({"away": UNREACHABLE_DSN, **named})
    first = await shards("migrate")
    assert first.code == 7
    assert "north: applied 0001" in first.out
    assert "south: nothing to do" in first.out
    assert "relay: away: the database at /nonexistent-folder:5432 cannot be reached" in first.err
    assert "missed 1 of 3 databases: away;" in first.err
    shards.configure(named)
    assert (await shards("migrate", "--check")).code == 0


async def test_sync_registers_destinations_in_each_named_and_listed_database(
    shards: Shards, dsns: dict[str, str]
) -> None:
    listed = f"SELECT 'south' AS name, '{dbname(dsns['south'])}' AS dbname"
    shards.configure({"north": dsns["north"]}, listed=(dsns["north"], listed))
    result = await shards("sync", "--json")
    assert result.code == 0
    assert {each["database"]: each["registered"] for each in result.lines} == {n: ["billing", "search"] for n in dsns}
    assert [query(dsn, REGISTERED) for dsn in dsns.values()] == [BOTH, BOTH]


@pytest.mark.parametrize("verb", ["migrate", "sync"])
async def test_skip_unreachable_skips_unreachable_and_unresponsive_databases(shards: Shards, verb: str) -> None:
    async with silent_server() as silent:
        shards.configure({"away": UNREACHABLE_DSN, "silent": silent.dsn}, connect_timeout_s=0.3)
        result = await shards(verb, "--skip-unreachable")
    assert result.code == 0
    assert "did not respond within 0.3 s" in result.err
    assert "skipped 2 of 2 databases: away, silent;" in result.err


@pytest.mark.parametrize("wrong", [{"dbname": "dropped"}, {"user": "nobody"}])
async def test_skip_unreachable_does_not_skip_a_server_that_rejects_the_connection(
    shards: Shards, database: str, wrong: dict[str, str]
) -> None:
    shards.configure({"away": UNREACHABLE_DSN, "wrong": make_conninfo(database, **wrong), "north": database})
    result = await shards("sync", "--skip-unreachable")
    assert result.code == 7
    assert "skipped 1 of 3 databases: away;" in result.err
    assert "missed 1 of 3 databases: wrong;" in result.err
    assert query(database, REGISTERED) == BOTH


@pytest.mark.parametrize(
    ("listed", "cause"),
    [
        ("SELECT name, dbname FROM nowhere", 'the list cannot be read: relation "nowhere" does not exist'),
        ("SELECT 'south' AS name", "the query returns none of the columns host, port and dbname"),
        ("SELECT 'South!' AS name, 'a' AS dbname", "'South!' is not a valid database name"),
        ("SELECT 'south' AS name, 'a' AS dbname FROM generate_series(1, 2)", "south is in 2 rows"),
        ("SELECT 'south' AS name, 'db.invalid' AS host", "south has the host db.invalid, which"),
        ("SELECT 'south' AS name, 'password=hunter2' AS dbname", "south has the invalid dbname (not shown"),
        ("SELECT 's' || n AS name, 'a' AS dbname FROM generate_series(1, 100000) n", "the query returns more than"),
    ],
)
async def test_invalid_database_list_makes_sync_exit_with_7_after_syncing_named_databases(
    shards: Shards, database: str, listed: str, cause: str
) -> None:
    shards.configure({"north": database}, listed=(database, listed))
    result = await shards("sync", "--skip-unreachable")
    assert result.code == 7
    assert f"relay: databases.listed: {cause}" in result.err
    assert query(database, REGISTERED) == BOTH


@pytest.mark.parametrize(
    "command", ["pause billing", "resume billing", "endpoint rekey", "capture add orders", "capture remove orders"]
)
async def test_command_that_changes_all_databases_fails_if_the_list_is_empty(
    shards: Shards, database: str, command: str
) -> None:
    shards.configure_endpoints({}, listed=(database, NO_ROWS))
    result = await shards(*command.split())
    assert (result.code, result.out) == (7, "")
    assert "running replicas may still be using the previous list" in result.err


async def test_pause_changes_the_named_databases_and_exits_with_7_if_the_database_list_is_empty(
    shards: Shards, database: str
) -> None:
    shards.configure({"north": database}, listed=(database, NO_ROWS))
    assert (await shards("pause", "billing")).code == 7
    assert query(database, PAUSED) == [("billing",)]


@pytest.mark.parametrize("command", ["migrate", "sync", "check", "status"])
async def test_first_deployment_succeeds_with_an_empty_database_list(
    shards: Shards, database: str, command: str
) -> None:
    shards.configure({}, listed=(database, NO_ROWS))
    result = await shards(command)
    assert (result.code, result.err) == (0, "relay: databases.listed: the query returns no databases\n")


async def test_trigger_error_in_one_database_does_not_stop_sync_in_another(
    shards: Shards, dsns: dict[str, str]
) -> None:
    query(
        dsns["north"],
        "CREATE FUNCTION frozen() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'frozen'; END $$;"
        "CREATE TRIGGER frozen BEFORE INSERT ON outbox.destination EXECUTE FUNCTION frozen()",
    )
    shards.configure(dsns)
    result = await shards("sync")
    query(dsns["north"], "DROP FUNCTION frozen CASCADE")
    assert result.code == 7
    assert "relay: north: the database reports an error: frozen" in result.err
    assert query(dsns["south"], REGISTERED) == BOTH


async def test_database_with_two_names_is_synced_only_under_the_first_name(shards: Shards, database: str) -> None:
    shards.configure({"north": database, "alias": database})
    result = await shards("sync", "--json")
    assert (result.code, result.json["database"]) == (0, "north")
    assert "relay: alias: the same database as north" in result.err


async def test_destination_is_retired_only_in_databases_where_it_was_registered(
    shards: Shards, dsns: dict[str, str]
) -> None:
    query(dsns["north"], "INSERT INTO outbox.destination (name, topics) VALUES ('old', '{a}')")
    shards.configure(dsns)
    result = await shards("sync", "--retire", "old", "--json")
    assert result.code == 0
    assert {each["database"]: each["retired"] for each in result.lines} == {"north": ["old"], "south": []}
    misspelt = await shards("sync", "--retire", "odl")
    assert misspelt.code == 5
    assert "odl: not retired" in misspelt.err


async def test_pause_and_resume_cover_all_databases_or_the_chosen_one(shards: Shards, dsns: dict[str, str]) -> None:
    shards.configure(dsns)
    everywhere = await shards("pause", "billing")
    assert sorted(everywhere.out.splitlines()) == [
        f"{name}: billing is paused; `relay resume billing` resumes deliveries" for name in dsns
    ]
    assert (await shards("resume", "billing", "--database", "south")).out == "billing is resumed\n"
    assert [query(dsn, PAUSED) for dsn in dsns.values()] == [[("billing",)], []]
    assert "`relay resume search --database south`" in (await shards("pause", "search", "--database", "south")).out
    assert (await shards("resume", "billing")).code == 0
    assert [query(dsn, PAUSED) for dsn in dsns.values()] == [[], [("search",)]]
    misspelt = await shards("pause", "biling")
    assert (misspelt.code, misspelt.err) == (5, "relay: there is no destination biling; did you mean billing?\n")


async def test_rekey_covers_all_databases(shards: Shards, dsns: dict[str, str]) -> None:
    shards.configure_endpoints(dsns)
    result = await shards("endpoint", "rekey", "--json")
    assert result.code == 0
    assert sorted(each["database"] for each in result.lines) == ["north", "south"]
