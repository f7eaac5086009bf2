"""A reload that changes a replica's requests while `relay run --migrate` keeps a topic for another replica."""

import signal
from typing import Any

import pytest

from tests.support.installation import Installation, Replica
from tests.support.queries import Connection, until, value
from tests.support.waiting import eventually

TOPICS = "SELECT topics FROM outbox.destination WHERE name = 'crm'"
FEWER, MORE = ["a"], ["a", "private"]


def crm(topics: list[str], path: str = "internal", **settings: object) -> dict[str, Any]:
    return {"crm": {"url": f"http://127.0.0.1:1/{path}", "topics": topics, **settings}}


async def start(
    installation: Installation, name: str, topics: list[str], path: str = "internal", **groups: Any
) -> Replica:
    installation.configure_one(name, crm(topics, path), **groups)
    replica = await installation.spawn(name, ("run", "--migrate"))
    await replica.event("replica_started")
    return replica


async def reload(installation: Installation, name: str, destinations: dict[str, Any], **groups: Any) -> None:
    replica = installation.latest[name]
    before = len(replica.logged("configuration_read"))
    installation.configure_one(name, destinations, **groups)
    replica.signal(signal.SIGHUP)
    await eventually(lambda: len(replica.logged("configuration_read")) > before)


@pytest.mark.parametrize("section", [{}, {"sleep_after_s": 1, "visit_s": 3600}], ids=["awake", "sleeping"])
@pytest.mark.parametrize("is_old_running", [True, False], ids=["running", "stopped"])
async def test_kept_topic_is_removed_before_a_new_url_takes_effect(
    installation: Installation, connection: Connection, section: dict[str, int], *, is_old_running: bool
) -> None:
    old = await start(installation, "old", MORE, database=section)
    await start(installation, "new", FEWER, database=section)
    if not is_old_running:
        await old.stop()
    await reload(installation, "new", crm(FEWER, "partner"), database=section)
    assert await value(connection, TOPICS) == FEWER


async def test_locked_destination_delays_the_removal_but_not_the_reload(
    installation: Installation, connection: Connection
) -> None:
    await start(installation, "old", MORE)
    await start(installation, "new", FEWER)
    async with connection.transaction():
        await connection.execute("SELECT FROM outbox.destination FOR UPDATE")
        await reload(installation, "new", crm(FEWER, "partner"))
    await until(connection, f"SELECT ({TOPICS}) = '{{a}}'")


@pytest.mark.parametrize(
    "reloaded", [crm(FEWER, max_in_flight=3), crm(MORE, "partner")], ids=["same requests", "topic added"]
)
async def test_reload_leaves_a_kept_topic_that_reaches_only_its_subscribers(
    installation: Installation, connection: Connection, reloaded: dict[str, Any]
) -> None:
    await start(installation, "old", MORE)
    await start(installation, "new", FEWER)
    await reload(installation, "new", reloaded)
    assert await value(connection, TOPICS) == MORE


async def test_old_replica_that_reloads_leaves_the_topic_of_a_newer_replica(
    installation: Installation, connection: Connection
) -> None:
    old = await start(installation, "old", FEWER)
    await start(installation, "new", MORE)
    await old.stop()
    await start(installation, "old", FEWER)
    for path in ("rotated", "rotated-again"):
        await reload(installation, "old", crm(FEWER, path))
        await until(connection, "SELECT count(DISTINCT fingerprint) = 2 FROM outbox.replica_topics")
        assert await value(connection, TOPICS) == MORE


async def test_old_replica_that_reloads_leaves_the_topic_of_a_newer_replica_that_is_restarting(
    installation: Installation, connection: Connection
) -> None:
    old = await start(installation, "old", FEWER)
    new = await start(installation, "new", MORE)
    await old.stop()
    await start(installation, "old", FEWER)
    await new.stop()
    await reload(installation, "old", crm(FEWER, "rotated"))
    assert await value(connection, TOPICS) == MORE


async def test_order_of_reloads_does_not_make_an_old_replica_the_newer_one(
    installation: Installation, connection: Connection
) -> None:
    old = await start(installation, "old", FEWER)
    await start(installation, "new", MORE)
    for name, topics, hashes in (("new", MORE, 2), ("old", FEWER, 1)):
        await reload(installation, name, crm(topics, "rotated"))
        await until(connection, f"SELECT count(DISTINCT fingerprint) = {hashes} FROM outbox.replica_topics")  # noqa: S608
    await old.stop()
    await start(installation, "old", FEWER, path="rotated")
    await reload(installation, "old", crm(FEWER, "rotated-again"))
    assert await value(connection, TOPICS) == MORE
