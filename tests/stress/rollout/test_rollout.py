"""Rolling deployment under load: no job is lost, duplicated or reordered, and no lease is left to expire."""

import asyncio
import time
from collections.abc import AsyncIterator, Sequence
from pathlib import Path

import psycopg
import pytest

from relay import __version__
from relay.database.schema.migrate import migrate
from relay.local.sandbox import Sandbox
from tests.stress.rollout.load import logged_problems, start_load
from tests.support import oracle
from tests.support.installation import Installation, Replica
from tests.support.next_release import NAME, VERSION, build_next_version
from tests.support.queries import counts, until, value
from tests.support.receiver import Receiver
from tests.support.waiting import eventually

MANY, ORDERS = 8, 50
BACKLOG = """
INSERT INTO outbox.job (topic, entity_key, payload) SELECT %s, 'orders:' || n, '{}' FROM generate_series(1, %s) n
"""


@pytest.fixture
async def shop(sandbox: Sandbox, tmp_path: Path, new_database: str, receiver: Receiver) -> AsyncIterator[Installation]:
    """An installation with its own migrated database and one registered destination."""
    await migrate(new_database)
    installation = Installation(sandbox, tmp_path, new_database, fresh=True)
    # Otherwise Python would import `relay` from the working directory instead of PYTHONPATH.
    installation.environment["PYTHONSAFEPATH"] = "1"
    installation.configure({"shop": {"url": receiver.url(), "topics": ["order.*"], "max_in_flight": 8}})
    assert (await installation.command("sync")).code == 0
    yield installation
    await installation.close()


async def stop(replicas: Sequence[Replica]) -> float:
    """Sends SIGTERM to all replicas concurrently, and returns the seconds until the last one exits."""
    began_s = time.monotonic()
    assert set(await asyncio.gather(*(replica.stop() for replica in replicas))) == {0}
    return time.monotonic() - began_s


async def all_done_in_order(shop: Installation, receiver: Receiver, jobs: int) -> None:
    """Asserts that every job was delivered once and in order, and that no replica logged a problem."""
    async with await psycopg.AsyncConnection.connect(shop.dsn, autocommit=True) as connection:
        assert await counts(connection) == {"done": jobs}
    assert len(receiver.arrivals) == jobs
    requests = oracle.from_arrivals(receiver.arrivals)
    assert oracle.find_violations(requests) == []
    assert oracle.duplicates(requests) == []
    assert logged_problems(shop.replicas) == []


async def test_the_next_version_takes_over_under_load(
    shop: Installation, receiver: Receiver, tmp_path: Path, report
) -> None:
    old = [await shop.start("old-one"), await shop.start("old-two")]
    shop.environment["PYTHONPATH"] = str(build_next_version(tmp_path / "next", old_replicas="may run"))
    async with start_load(shop.dsn, receiver) as producing:
        await producing.goes_on()
        migrated = await shop.command("migrate")
        assert (migrated.code, migrated.output) == (0, f"applied {NAME}\n")
        await producing.goes_on()
        new = [await shop.start("new-one"), await shop.start("new-two")]
        assert [each.logged("replica_started")[0]["version"] for each in (*old, *new)] == [__version__] * 2 + [
            VERSION
        ] * 2
        await producing.goes_on()
        took_s = await stop(old)
        await producing.goes_on()
    await stop(new)
    await all_done_in_order(shop, receiver, len(producing.committed))
    report(f"{len(producing.committed)} jobs, the old replicas drained in {took_s:.2f} s")


async def test_old_version_refuses_to_run_on_an_incompatible_newer_schema(
    shop: Installation, receiver: Receiver, tmp_path: Path
) -> None:
    old = dict(shop.environment)
    shop.environment["PYTHONPATH"] = str(build_next_version(tmp_path / "next", old_replicas="must stop"))
    assert (await shop.command("migrate")).code == 0
    async with start_load(shop.dsn, receiver) as producing:
        await shop.start("new")
        shop.environment = old
        for verb in ("run", "migrate"):
            refused = await shop.command(verb)
            assert (refused.code, refused.output) == (4, "")
            assert f"the database has {NAME}" in refused.error
            assert "upgrade this replica before it can run" in refused.error
        await producing.goes_on()
    await stop(shop.replicas)
    await all_done_in_order(shop, receiver, len(producing.committed))


async def test_backlog_of_a_removed_topic_is_delivered_in_order_after_a_redrive(
    shop: Installation, receiver: Receiver
) -> None:
    async def deploy(*topics: str) -> list[Replica]:
        shop.configure({"shop": {"url": receiver.url(), "topics": topics, "max_in_flight": 8}})
        await shop.succeed("sync")
        return [await shop.start(f"{len(topics)}-topics-{number}") for number in range(2)]

    async with await psycopg.AsyncConnection.connect(shop.dsn, autocommit=True) as connection:
        for topic in ("order.created", "order.paid", "order.created"):
            await connection.execute(BACKLOG, [topic, ORDERS])
        without_topic = await deploy("order.paid")
        await until(connection, "SELECT count(*) = %s FROM outbox.parked_job", ORDERS)
        are_dead = "SELECT count(*) = %s FROM outbox.job WHERE status = 'dead'"
        await eventually(lambda: value(connection, are_dead, ORDERS), "the topic to be abandoned", within_s=120)
        assert receiver.arrivals == []
        await deploy("order.created", "order.paid")
        await stop(without_topic)
        await shop.succeed("dead", "redrive", "--destination", "shop", "--yes")
        await until(connection, "SELECT bool_and(status = 'done') FROM outbox.job")
    requests = oracle.from_arrivals(receiver.arrivals)
    assert (len(requests), oracle.find_violations(requests), oracle.duplicates(requests)) == (3 * ORDERS, [], [])


async def test_scaling_from_1_to_8_replicas_and_back_delivers_each_job_once_in_order(
    shop: Installation, receiver: Receiver, report
) -> None:
    first = await shop.start("first")
    async with start_load(shop.dsn, receiver) as producing:
        more = await asyncio.gather(*(shop.start(f"more-{number}") for number in range(MANY - 1)))
        # Ensure that every replica has work in progress when it is stopped.
        await producing.goes_on(200)
        took_s = await stop(more)
        await producing.goes_on()
    await stop([first])
    await all_done_in_order(shop, receiver, len(producing.committed))
    report(f"{len(producing.committed)} jobs, {MANY - 1} replicas drained in {took_s:.2f} s")
