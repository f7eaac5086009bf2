"""A replica whose database sleeps withdraws its topics at shutdown, so that the next start does not keep them."""

from typing import Any

import pytest

from tests.support.installation import Installation, Replica
from tests.support.queries import Connection, until, value
from tests.support.short_topic_checks import SHORT_TOPIC_CHECKS

RUN = ("run", "--migrate")
TOPICS = "SELECT topics FROM outbox.destination WHERE name = 'crm'"
SLEEPS = {"sleep_after_s": 1, "visit_s": 3600}
STAYS_AWAKE = {"sleep_after_s": 600, "visit_s": 3600}


def crm(*topics: str, path: str = "") -> dict[str, Any]:
    return {"crm": {"url": f"http://127.0.0.1:1/{path}", "topics": topics}}


async def start(installation: Installation, name: str) -> Replica:
    replica = await installation.spawn(name, RUN)
    await replica.event("replica_started")
    return replica


async def test_rollback_on_a_sleeping_database_removes_the_newer_topic(
    installation: Installation, connection: Connection
) -> None:
    installation.configure_one("old", crm("a", path="partner"), database=SLEEPS)
    installation.configure_one("new", crm("a", "private", path="internal"), database=SLEEPS)
    for name in ("old", "new"):
        replica = await start(installation, name)
        await replica.event("database_asleep")
        await replica.stop()
    await start(installation, "old")
    assert await value(connection, TOPICS) == ["a"]


@pytest.mark.parametrize("arguments", [RUN, ("run",)], ids=["with migrate", "without migrate"])
async def test_start_after_a_shutdown_while_awake_removes_the_topic(
    installation: Installation, connection: Connection, arguments: tuple[str, ...]
) -> None:
    installation.configure(crm("a", "private"), database=STAYS_AWAKE)
    installation.configure_one("new", crm("a"), database=STAYS_AWAKE)
    await installation.succeed("sync")
    await connection.execute("INSERT INTO outbox.job (topic, payload) VALUES ('a', '{}')")
    old = await installation.spawn("old", arguments)
    await old.event("database_awake")
    await old.stop()
    await start(installation, "new")
    assert await value(connection, TOPICS) == ["a"]


async def test_start_after_an_until_idle_run_removes_the_topic(
    installation: Installation, connection: Connection
) -> None:
    installation.configure(crm("a", "private"))
    installation.configure_one("new", crm("a"))
    await installation.succeed(*RUN, "--until-idle")
    await start(installation, "new")
    assert await value(connection, TOPICS) == ["a"]


async def test_removal_after_an_overlap_does_not_wait_for_the_next_visit(
    installation: Installation, connection: Connection
) -> None:
    installation.environment |= SHORT_TOPIC_CHECKS
    installation.configure_one("old", crm("a", "private"), database=SLEEPS)
    installation.configure_one("new", crm("a"), database=SLEEPS)
    old, new = await start(installation, "old"), await start(installation, "new")
    await new.event("database_asleep")
    await old.stop()
    await until(connection, f"SELECT ({TOPICS}) = '{{a}}'")


async def test_shutdown_does_not_wait_for_a_blocked_withdrawal(
    installation: Installation, connection: Connection
) -> None:
    installation.configure(crm("a"), database=SLEEPS | {"connect_timeout_s": 1})
    replica = await start(installation, "one")
    await replica.event("database_asleep")
    async with connection.transaction():
        await connection.execute("LOCK TABLE outbox.replica_topics")
        assert await replica.stop() == 0
    assert replica.logged("replica_stopped")


async def test_shutdown_without_migrate_does_not_connect_to_a_sleeping_database(
    installation: Installation, connection: Connection
) -> None:
    installation.configure(crm("a"), database=SLEEPS)
    await installation.succeed("sync")
    replica = await installation.start()
    await replica.event("database_asleep")
    await replica.stop()
    assert await value(connection, "SELECT stopped FROM outbox.replica_topics") is False
