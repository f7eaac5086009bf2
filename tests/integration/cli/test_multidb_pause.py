"""A pause or resume of all databases does not end someone else's pause."""

import pytest

from relay.database.connection.pool import Database
from tests.integration.cli.shards import Shards, _second, dsns, query, shards

__all__ = ["_second", "dsns", "shards"]  # fixtures

PAUSE = "SELECT split_part(paused_why, ' (', 1), paused_until FROM outbox.destination WHERE paused_at IS NOT NULL"
PAUSE_SOUTH = ("pause", "billing", "--database", "south", "--why", "corrupt")
PAUSE_ALL = ("pause", "billing", "--why", "deploy")


def reasons(dsns: dict[str, str]) -> dict[str, str]:
    return {name: why for name, dsn in dsns.items() for why, _ in query(dsn, PAUSE)}


async def test_timed_pause_of_all_databases_leaves_and_lists_a_longer_pause(
    shards: Shards, dsns: dict[str, str]
) -> None:
    shards.configure(dsns)
    await shards(*PAUSE_SOUTH)
    for verb in (("resume", "billing"), (*PAUSE_ALL, "--for", "1h")):
        assert "south: billing would keep its earlier pause: corrupt\n" in (await shards(*verb, "--dry-run")).out
    assert reasons(dsns) == {"south": "corrupt"}
    paused = await shards(*PAUSE_ALL, "--for", "1h")
    assert (paused.code, reasons(dsns)) == (0, {"north": "deploy", "south": "corrupt"})
    assert query(dsns["south"], PAUSE) == [("corrupt", None)]
    assert "south: billing keeps its earlier pause: corrupt\n" in paused.out
    assert "in 1 database: south; to replace such a pause, run this command with --database south" in paused.err


@pytest.mark.parametrize(
    "steps",
    [(PAUSE_ALL, PAUSE_SOUTH), ((*PAUSE_SOUTH, "--for", "2h"), PAUSE_ALL)],
    ids=["set during the pause of all", "shorter than the pause of all"],
)
async def test_resume_of_all_databases_keeps_the_pause_of_one_database(
    shards: Shards, dsns: dict[str, str], steps: tuple[tuple[str, ...], ...]
) -> None:
    shards.configure(dsns)
    for step in steps:
        await shards(*step)
        if "south" in step:
            own = query(dsns["south"], PAUSE)
    assert [until for dsn in dsns.values() for _, until in query(dsn, PAUSE)] == [None, None]
    resumed = await shards("resume", "billing", "--now")
    assert (resumed.code, reasons(dsns), query(dsns["south"], PAUSE)) == (0, {"south": "corrupt"}, own)
    assert "south: billing keeps its earlier pause: corrupt" in resumed.out
    await shards("resume", "billing", "--database", "south")
    assert reasons(dsns) == {}


async def test_resume_of_all_databases_ends_an_automatic_pause(shards: Shards, dsns: dict[str, str]) -> None:
    shards.configure(dsns)
    for dsn in dsns.values():
        async with Database(dsn, name="relay test") as database:
            await database.fetch("pause", {"name": "billing", "why": "410 Gone", "actor": "replica"})
    await shards(*PAUSE_SOUTH)
    await shards("resume", "billing")
    assert reasons(dsns) == {"south": "corrupt"}


async def test_database_with_its_own_pause_offers_only_the_shared_pause_for_adoption(
    shards: Shards, dsns: dict[str, str]
) -> None:
    shards.configure(dsns)
    await shards(*PAUSE_SOUTH)
    async with Database(dsns["south"], name="relay test") as south:
        for step, offered in ((PAUSE_ALL, ["deploy"]), (("resume", "billing"), [])):
            await shards(*step)
            assert [row.why for row in await south.fetch("shared_pauses", {})] == offered
