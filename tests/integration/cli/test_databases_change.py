"""The commands that change all of several databases."""

from tests.integration.cli.several import AWAY, Several, Shards, dbname, query, shards

__all__ = ["shards"]  # a fixture

REGISTERED = "SELECT name FROM outbox.destination WHERE retired_at IS NULL ORDER BY name"


async def test_migrate_continues_past_a_missed_database_and_can_be_run_again(
    shards: Shards, several: Several, new_database: str
) -> None:
    named = {"north": new_database, **several("south")}
    shards.configure(named)
    behind = await shards("migrate", "--check")
    assert behind.code == 1
    assert "north: the database has no outbox schema; run `relay migrate --database north`" in behind.out
    shards.configure({"away": AWAY, **named})
    first = await shards("migrate")
    assert first.code == 7
    assert "north: applied 0001" in first.out
    assert "south: nothing to do" in first.out
    assert "relay: away: the database at /nonexistent-folder:5432 cannot be reached" in first.err
    assert "missed 1 of 3 databases: away;" in first.err
    shards.configure(named)
    assert (await shards("migrate", "--check")).code == 0


async def test_sync_registers_in_each_named_and_listed_database(shards: Shards, several: Several) -> None:
    dsns = several("north", "south")
    listed = f"SELECT 'south' AS name, '{dbname(dsns['south'])}' AS dbname"
    shards.configure({"north": dsns["north"]}, listed=(dsns["north"], listed))
    result = await shards("sync", "--json")
    assert result.code == 0
    assert {each["database"]: each["registered"] for each in result.lines} == {n: ["billing", "search"] for n in dsns}
    assert [query(dsn, REGISTERED) for dsn in dsns.values()] == [[("billing",), ("search",)]] * 2
