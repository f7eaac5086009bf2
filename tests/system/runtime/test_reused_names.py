"""A receiver that reuses a retired destination's name gets the earlier jobs only if an operator asks for that."""

import json
from signal import SIGHUP

import pytest

from tests.support.installation import Installation
from tests.support.queries import Connection, column, until

INSERT = "INSERT INTO outbox.job (topic, entity_key, payload) VALUES ('t', %s, to_json(%s::text))"
RUN = ("run", "--migrate", "--until-idle")


@pytest.fixture
async def configure(installation: Installation, connection: Connection, receiver):
    """Retires `vendor` at /old with undelivered jobs. Returns a function that configures the name with a path."""

    def at(path: str) -> None:
        installation.configure({"vendor": {"url": receiver.url(path), "topics": ["t"]}})

    at("/old")
    await installation.succeed("sync")
    for entity_key, event in (("e", "old 1"), ("e", "old 2"), (None, "old 3")):
        await connection.execute(INSERT, [entity_key, event])
    await connection.execute("UPDATE outbox.destination SET retired_at = now()")
    return at


def received(receiver, path: str) -> list[str]:
    return sorted(json.loads(each.body) for each in receiver.arrivals if each.path == path)


async def test_new_receiver_gets_only_new_jobs_and_a_rollback_gets_the_backlog(
    installation: Installation, connection: Connection, receiver, configure
) -> None:
    configure("/new")
    assert "`relay sync --inherit vendor`" in await installation.succeed("sync")
    await connection.execute(INSERT, ["e", "new"])
    await installation.succeed(*RUN)
    assert received(receiver, "/new") == ["new"]
    configure("/old")
    await installation.succeed(*RUN)
    assert received(receiver, "/old") == ["old 1", "old 2", "old 3"]


@pytest.mark.parametrize(("path", "jobs"), [("/new", 0), ("/old", 3)])
async def test_replica_that_starts_before_the_sync_sends_the_earlier_jobs_only_to_the_earlier_url(
    installation: Installation, receiver, configure, path: str, jobs: int
) -> None:
    configure(path)
    await installation.succeed("run", "--until-idle")
    assert len(receiver.arrivals) == jobs


async def test_reload_before_the_sync_does_not_send_the_earlier_jobs(
    installation: Installation, connection: Connection, receiver, configure
) -> None:
    installation.configure({"other": {"url": receiver.url("/other")}})
    await installation.start()
    configure("/new")
    await installation.latest["one"].event("configuration_read")
    assert await column(connection, "SELECT id FROM outbox.job WHERE destination = 'vendor' OR claims > 0") == []


@pytest.mark.parametrize(("path", "jobs"), [("/new", 3), ("/old", 0)])
async def test_backlog_belongs_to_the_url_that_a_replica_reloaded_without_a_sync(
    installation: Installation, connection: Connection, receiver, configure, path: str, jobs: int
) -> None:
    await connection.execute("UPDATE outbox.destination SET retired_at = NULL")
    await installation.succeed("pause", "vendor")
    replica = await installation.start()
    [synced] = await column(connection, "SELECT url_hash FROM outbox.sync_state")
    configure("/new")
    replica.signal(SIGHUP)
    await until(connection, "SELECT url_hash <> %s FROM outbox.sync_state", synced)
    await replica.stop()
    await connection.execute("UPDATE outbox.destination SET retired_at = now()")
    await installation.succeed("resume", "vendor")
    configure(path)
    await installation.succeed(*RUN)
    assert len(receiver.arrivals) == jobs


async def test_start_of_an_outdated_replica_does_not_take_the_backlog_from_the_synced_url(
    installation: Installation, connection: Connection, receiver, configure
) -> None:
    await connection.execute("UPDATE outbox.destination SET retired_at = NULL")
    await installation.succeed("pause", "vendor")
    configure("/outdated")
    await installation.succeed("run", "--until-idle")
    await connection.execute("UPDATE outbox.destination SET retired_at = now()")
    await installation.succeed("resume", "vendor")
    configure("/old")
    await installation.succeed(*RUN)
    assert len(receiver.arrivals) == 3


async def test_operator_can_send_the_earlier_jobs_to_the_new_receiver(
    installation: Installation, receiver, configure
) -> None:
    configure("/new")
    await installation.succeed("sync")
    await installation.succeed("sync", "--inherit", "vendor")
    await installation.succeed(*RUN)
    assert received(receiver, "/new") == ["old 1", "old 2", "old 3"]


async def test_dead_letters_running_jobs_and_timers_are_set_aside_too(
    installation: Installation, connection: Connection, configure
) -> None:
    await connection.execute("""
        UPDATE outbox.job SET status = 'dead', holds_lane = false, claims = 1, finished_at = now() WHERE id = 3;
        UPDATE outbox.job SET status = 'running', claims = 1, attempts = 1, locked_by = 'r', locked_until = now()
         WHERE id = 1;
        SELECT outbox.schedule('t', 'a', now() + '1 d', '1', destination => 'vendor')""")
    configure("/new")
    [moved] = json.loads(await installation.succeed("sync", "--json"))["set_aside"]
    names = await column(connection, "SELECT destination FROM outbox.job UNION SELECT destination FROM outbox.timer")
    assert (names, moved["jobs"]) == ([moved["moved_to"]], 4)
    await installation.succeed("operations")
