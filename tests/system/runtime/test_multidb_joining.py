"""What a database gets when it joins a relay with multiple databases: its own idempotency keys, and shared pauses."""

import pytest

from tests.support.configuration import database_settings
from tests.support.installation import Installation
from tests.support.proxies.counting import CountingProxy
from tests.support.repository import ROOT
from tests.support.schema.rows import connected

INSERT = "INSERT INTO outbox.job (destination, topic, idempotency_key, payload) VALUES ('shop', 't', %s, '{}')"
RUN = ("run", "--until-idle")
UUID = "3f2504e0-4f89-41d3-9a0c-0305e82c3301"


async def insert(dsn: str, key: str) -> None:
    async with connected(dsn) as connection:
        await connection.execute(INSERT, [key])


def configure(installation: Installation, receiver, dsns: dict[str, str]) -> None:
    installation.configure({"shop": {"url": receiver.url("/")}}, **database_settings(dsns))


async def test_new_databases_send_distinct_keys_and_an_existing_database_keeps_its_keys(
    installation: Installation, database: str, several, receiver
) -> None:
    installation.configure({"shop": {"url": receiver.url("/")}})
    await insert(database, "earlier")
    await installation.succeed(*RUN)
    dsns = {"old": database, **several("north", "south")}
    configure(installation, receiver, dsns)
    for dsn in dsns.values():
        await insert(dsn, "paid")
    await installation.succeed(*RUN)
    await insert(dsns["north"], "later")
    await insert(dsns["north"], UUID)
    await installation.succeed(*RUN)
    keys = sorted(each.key for each in receiver.arrivals)
    assert keys == [UUID, "earlier", "later-north", "paid", "paid-north", "paid-south"]


async def test_database_keeps_plain_keys_if_a_replica_that_has_not_joined_it_is_connected(
    installation: Installation, several, receiver
) -> None:
    dsns = several("north")
    configure(installation, receiver, dsns)
    async with connected(dsns["north"]) as connection:
        await connection.execute(
            "INSERT INTO outbox.replica (name, version, started_at, destinations) VALUES ('r', '1', now(), '{shop}')"
        )
    await insert(dsns["north"], "paid")
    await installation.succeed(*RUN)
    assert [each.key for each in receiver.arrivals] == ["paid"]


@pytest.mark.parametrize(("served", "key"), [(True, "paid"), (False, "paid-north")], ids=["connected", "only visited"])
async def test_database_keeps_plain_keys_if_a_replica_served_it_before_the_migration(
    installation: Installation, several, receiver, *, served: bool, key: str
) -> None:
    dsns = several("north")
    configure(installation, receiver, dsns)
    async with connected(dsns["north"]) as connection:
        # The migration also creates outbox.shared_pause, but without the columns that were added later.
        await connection.execute("DROP TABLE outbox.membership; ALTER TABLE outbox.shared_pause SET SCHEMA public")
        await connection.execute("INSERT INTO outbox.destination (name) VALUES ('shop')")
        await connection.execute(
            "INSERT INTO outbox.replica (name, version, started_at, destinations) VALUES ('r', '1', now(), '{shop}')"
            if served
            else "INSERT INTO outbox.visit (seen_by, version, every_s, destinations, endpoints) "
            "VALUES ('r', '1', 3600, '{shop}', false)"
        )
        await connection.execute((ROOT / "schema/migrations/0089_membership.sql").read_bytes())
        await connection.execute("DROP TABLE outbox.shared_pause; ALTER TABLE public.shared_pause SET SCHEMA outbox")
        await connection.execute("DELETE FROM outbox.replica")
    await insert(dsns["north"], "paid")
    await installation.succeed(*RUN)
    assert [each.key for each in receiver.arrivals] == [key]


@pytest.mark.parametrize(("only", "sent"), [((), 0), (("--database", "north"), 1)], ids=["all", "one"])
async def test_database_that_is_added_later_adopts_a_pause_of_all_databases(
    installation: Installation, several, receiver, only: tuple[str, ...], sent: int
) -> None:
    dsns = several("north", "south")
    configure(installation, receiver, {"north": dsns["north"]})
    await installation.succeed("pause", "shop", *only)
    configure(installation, receiver, dsns)
    await insert(dsns["south"], "paid")
    await installation.succeed(*RUN)
    assert len(receiver.arrivals) == sent
    await installation.succeed("resume", "shop")
    await installation.succeed(*RUN)
    assert len(receiver.arrivals) == 1


async def test_new_databases_that_wake_together_share_one_search_for_pauses(
    installation: Installation, several, receiver, postgres
) -> None:
    dsns = several(*(f"new{number}" for number in range(6)))
    for dsn in dsns.values():
        await insert(dsn, "paid")
    async with CountingProxy(postgres.port) as proxy:
        configure(installation, receiver, {name: proxy.dsn(dsn) for name, dsn in dsns.items()})
        await installation.succeed(*RUN)
    assert len(receiver.arrivals) == len(dsns)
    searches = [link for link in proxy.links if link.count("shared_pauses") and not link.count("visit")]
    # The first search reads at most all other databases, and each later search reads one that has joined.
    assert len(searches) <= 2 * (len(dsns) - 1)


async def test_database_that_joins_during_its_own_shorter_pause_stays_paused_afterward(
    installation: Installation, several, receiver
) -> None:
    dsns = several("north", "south")
    configure(installation, receiver, {"north": dsns["north"]})
    await installation.succeed("pause", "shop", "--for", "2h")
    configure(installation, receiver, dsns)
    await installation.succeed("pause", "shop", "--database", "south", "--for", "1h", "--why", "import")
    await installation.succeed(*RUN)
    async with connected(dsns["south"]) as connection:
        await connection.execute("UPDATE outbox.destination SET paused_until = paused_until - interval '1 h'")
        audit = await connection.execute("SELECT count(*) FROM outbox.operation WHERE verb = 'pause'")
        assert await audit.fetchone() == (2,)
    await insert(dsns["south"], "paid")
    await installation.succeed(*RUN)
    assert receiver.arrivals == []
    assert "south: shop keeps its earlier pause: import" in (await installation.command("resume", "shop")).output
