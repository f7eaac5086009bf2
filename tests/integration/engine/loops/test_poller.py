"""The due-job poller and what it reports to the claim policy.

Poll intervals are tested in tests/unit/engine/test_polls.py.
"""

import asyncio
import math

import psycopg

from relay.database.connection.pool import Database
from relay.engine.claim.loops import Claimer, Poller, WatermarkPoll
from tests.support.engine.policy import PolicyHarness
from tests.support.engine.stage import insert, insert_retries
from tests.support.engine.store import Store
from tests.support.queries import Connection, until


def new_poller(store: Store, connections: Database, replica: PolicyHarness, *, unremovable_rows: int = 0) -> Poller:
    """Returns a poller for `shop`. `unremovable_rows` is the number of dead tuples that vacuum cannot remove."""
    return Poller(
        store,
        replica.policy,
        watermark_poll=WatermarkPoll(connections, ["shop"]),
        unremovable_rows=lambda: unremovable_rows,
    )


async def first_due(store: Store) -> list[tuple[str, int, bool, int]]:
    """Polls, and returns each index range that has due jobs, with the id just before its first due job."""
    found, *_ = await store.first_due()
    return [(each.destination, each.priority, each.retries, each.before.id) for each in found]


async def test_poll_finds_the_first_due_job_of_every_index_range(store: Store, connection: Connection) -> None:
    assert await first_due(store) == []
    await insert(connection, 5)
    await insert_retries(connection, 5)
    await connection.execute(
        "INSERT INTO outbox.job (topic, destination, payload, priority)"
        " SELECT 't', name, '{}', priority FROM unnest('{mail,post}'::text[]) name, unnest('{0,3}'::int[]) priority"
    )
    assert await first_due(store) == [
        ("mail", 0, False, 10),
        ("mail", 3, False, 11),
        ("post", 0, False, 12),
        ("post", 3, False, 13),
        ("shop", 1, False, 0),
        ("shop", 1, True, 5),
    ]


async def test_poll_ignores_future_jobs_and_paused_destinations(store: Store, connection: Connection) -> None:
    await connection.execute(
        "INSERT INTO outbox.job (topic, destination, payload, run_at) VALUES ('t', 'shop', '{}', now() + '1 h')"
    )
    await connection.execute("INSERT INTO outbox.job (topic, destination, payload) VALUES ('t', 'mail', '{}')")
    await connection.execute("INSERT INTO outbox.destination (name, topics) VALUES ('mail', '{}')")
    assert await first_due(store) == [("mail", 1, False, 1)]
    await connection.execute("UPDATE outbox.destination SET paused_at = now(), paused_why = 'x' WHERE name = 'mail'")
    assert await first_due(store) == []


async def test_poll_skips_destinations_with_a_known_backlog(store: Store, connection: Connection) -> None:
    await insert(connection, 1)
    await connection.execute("INSERT INTO outbox.job (topic, destination, payload) VALUES ('t', 'mail', '{}')")
    found, *_ = await store.first_due(["shop"])
    assert [each.destination for each in found] == ["mail"]


async def test_poller_wakes_a_dormant_destination_that_has_a_due_job(
    store: Store, connections: Database, connection: Connection
) -> None:
    replica = PolicyHarness()
    replica.announce()
    assert await Claimer(store, replica.policy, on_claimed=lambda _jobs, _since_s: None).step() == math.inf
    await insert(connection, 1)
    await new_poller(store, connections, replica).step()
    assert (replica.policy.next_claim_in_s(), replica.woken) == (0.0, {"claim": 1})


async def test_poller_sleeps_until_the_next_scheduled_job_is_due(
    store: Store, connections: Database, connection: Connection
) -> None:
    replica = PolicyHarness(poll_s=600.0)
    replica.announce()
    for _ in range(15):  # empty polls raise the poll interval to its maximum
        replica.policy.on_polled([], next_due_s=math.inf, took_s=0.0)
    replica.now_s += 1.0
    await connection.execute(
        "INSERT INTO outbox.job (topic, destination, payload, run_at)"
        " SELECT 't', 'shop', '{}', now() + n * interval '200 s' FROM generate_series(1, 3) n"
    )
    assert 100.0 < await new_poller(store, connections, replica).step() < 200.0


async def test_poller_finds_jobs_and_pauses_250_ms_while_vacuum_is_blocked(
    store: Store, connections: Database, connection: Connection
) -> None:
    replica = PolicyHarness()
    replica.announce()
    await Claimer(store, replica.policy, on_claimed=lambda _jobs, _since_s: None).step()
    await insert(connection, 1)
    assert await new_poller(store, connections, replica, unremovable_rows=10_000).step() == 0.25
    assert replica.policy.next_claim_in_s() == 0.0


async def test_poller_skips_the_query_within_50_ms_of_the_previous_poll(
    store: Store, connections: Database, connection: Connection
) -> None:
    replica = PolicyHarness()
    poller = new_poller(store, connections, replica)
    await poller.step()
    async with connection.transaction():
        # A poll would wait for this lock.
        await connection.execute("LOCK TABLE outbox.job IN ACCESS EXCLUSIVE MODE")
        assert await poller.step() == replica.policy.poll_allowed_in_s() > 0.0


async def test_slow_poll_lengthens_the_pause_before_the_next_poll(
    store: Store, connections: Database, database: str
) -> None:
    replica = PolicyHarness()
    # The pause is 20 times the shorter of the last two poll durations, so record a slow poll first.
    replica.now_s += replica.policy.on_polled([], next_due_s=math.inf, took_s=60.0) + 1.0
    async with await psycopg.AsyncConnection.connect(database) as other:
        await other.execute("LOCK TABLE outbox.job IN ACCESS EXCLUSIVE MODE")
        poll = asyncio.create_task(new_poller(store, connections, replica).step())
        await until(other, "SELECT count(*) FROM pg_locks WHERE NOT granted")
        await other.execute("SELECT pg_sleep(0.05)")
    assert await poll > 1.0
