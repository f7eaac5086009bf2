"""`relay check-served`, which runs after a deployment or rollback and must never fail it."""

import asyncio

import pytest

from tests.integration.cli.running import Relay, Result
from tests.integration.cli.shards import UNREACHABLE_DSN, VISIT, Shards, _second, dsns, query, shards
from tests.support.queries import Connection, until

__all__ = ["_second", "dsns", "shards"]  # fixtures

NOW = ("check-served", "--wait", "0s")
ALL_SERVED = ["every registered destination is served"]
REPLICA = (
    "INSERT INTO outbox.replica (name, version, started_at, seen_at, destinations) VALUES ('r1', '0', now(), now(), %s)"
)


def prepare(dsn: str, *, registered: list[str], served: list[str] | None) -> None:
    """Registers destinations. Unless `served` is None, also adds a live replica that serves those destinations."""
    query(dsn, "INSERT INTO outbox.destination (name) SELECT unnest(%s::text[])", registered)
    query(dsn, "INSERT INTO outbox.destination (name, retired_at) VALUES ('retired', now())")
    if served is not None:
        query(dsn, REPLICA, served)


def lines(result: Result) -> list[str]:
    assert result.code == 0, result.err
    return result.out.splitlines()


async def test_served_destinations_are_confirmed_without_their_secrets(relay: Relay, database: str) -> None:
    prepare(database, registered=["billing"], served=["billing"])
    assert lines(await relay("check-served", SIGNING="", BEARER="")) == ALL_SERVED


async def test_destination_left_by_a_rollback_is_reported_even_if_old_replicas_serve_it(
    relay: Relay, database: str
) -> None:
    prepare(database, registered=["audit", "billing"], served=["audit", "billing"])
    [line] = lines(await relay("check-served", "--run-with", "kubectl exec deploy/relay -- relay"))
    assert line.startswith("WARNING: audit ")
    assert line.endswith(": kubectl exec deploy/relay -- relay sync --retire audit")


@pytest.mark.parametrize("served", [["search"], None], ids=["another destination", "no replica"])
async def test_destination_that_no_replica_serves_is_reported(
    relay: Relay, database: str, served: list[str] | None
) -> None:
    prepare(database, registered=["billing"], served=served)
    [line] = lines(await relay(*NOW))
    assert line.startswith("WARNING: billing is registered, but no running replica serves it yet")


async def test_command_waits_for_a_replica_to_start(relay: Relay, database: str, connection: Connection) -> None:
    prepare(database, registered=["billing"], served=None)
    checking = asyncio.create_task(relay("check-served"))
    await until(
        connection,
        "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'relay admin'",
    )
    # Lets the command poll at least once without finding a replica.
    await asyncio.sleep(1)
    query(database, REPLICA, ["billing"])
    assert lines(await checking) == ALL_SERVED


@pytest.mark.parametrize(("age_s", "is_served"), [(0, True), (631, False), (-3600, False)])
async def test_sleeping_database_counts_as_served_only_after_a_recent_visit(
    relay: Relay, database: str, age_s: int, *, is_served: bool
) -> None:
    prepare(database, registered=["billing"], served=None)
    query(database, VISIT, age_s)
    assert (lines(await relay(*NOW, RELAY_DATABASE_SLEEP_AFTER_S="60")) == ALL_SERVED) == is_served


async def test_heartbeat_in_the_future_is_ignored(relay: Relay, database: str) -> None:
    prepare(database, registered=["billing"], served=["billing"])
    query(database, "UPDATE outbox.replica SET seen_at = seen_at + interval '1 h'")
    assert "no running replica serves it yet" in lines(await relay(*NOW))[0]


async def test_database_without_an_outbox_is_only_a_warning(relay: Relay, new_database: str) -> None:
    [line] = lines(await relay(*NOW, RELAY_DATABASE_DSN=new_database))
    assert line.startswith("WARNING: the destinations could not be checked (")
    assert "relay migrate" in line


@pytest.mark.parametrize("variables", [{"RELAY_DATABASE_DSN": UNREACHABLE_DSN}, {"RELAY_LOG_LEVEL": "loud"}])
async def test_unreachable_database_or_invalid_setting_is_only_a_warning(
    relay: Relay, variables: dict[str, str]
) -> None:
    [line] = lines(await relay(*NOW, **variables))
    assert line.startswith("WARNING: the destinations could not be checked (")


async def test_each_warning_lists_the_affected_databases(shards: Shards, dsns: dict[str, str]) -> None:
    for dsn in dsns.values():
        prepare(dsn, registered=["audit", "billing"], served=["billing"])
    shards.configure(dsns | {"west": UNREACHABLE_DSN})
    left, unreachable = lines(await shards(*NOW))
    assert left.startswith("WARNING: audit is registered in north, south, but not configured in this revision")
    assert unreachable.startswith("WARNING: the destinations could not be checked in west (")


async def test_listed_databases_are_checked_and_an_invalid_row_is_reported(shards: Shards, database: str) -> None:
    prepare(database, registered=["billing"], served=[])
    listing = "SELECT unnest(ARRAY['north', 'Bad Name']) AS name, current_database()::text AS dbname"
    shards.configure({}, listed=(database, listing))
    waiting, row = lines(await shards(*NOW))
    assert waiting.startswith("WARNING: billing is registered in north, but no running replica serves it yet")
    assert (row.startswith("WARNING: databases.listed: "), "Bad Name" in row) == (True, True)


@pytest.mark.long
async def test_unresponsive_database_does_not_hide_the_other_results_or_outlast_the_time_limit(
    shards: Shards, database: str
) -> None:
    prepare(database, registered=["audit"], served=[])
    connections: list[asyncio.StreamWriter] = []
    async with await asyncio.start_server(lambda _, writer: connections.append(writer), "127.0.0.1") as silent:
        dsn = f"host=127.0.0.1 port={silent.sockets[0].getsockname()[1]}"
        shards.configure({"north": database, "west": dsn}, connect_timeout_s=600)
        left, unresponsive = lines(await shards(*NOW))
        for writer in connections:
            writer.close()
    assert left.startswith("WARNING: audit is registered in north")
    assert "did not respond in time" in unresponsive
