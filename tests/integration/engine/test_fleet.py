"""The `outbox.replica` table: how replicas join, leave and discover each other through heartbeats."""

import asyncio
from collections.abc import Awaitable, Callable

import pytest

from relay import __version__
from relay.database.connection.pool import Database
from relay.engine.fleet.store import FleetStore
from relay.model.destination import Destination
from relay.model.destination_state import DestinationState
from relay.model.fleet import HEARTBEAT_TTL_S
from relay.model.flow import StoredHold
from relay.model.served import ServedDestinations
from tests.support.queries import Connection, rows, until, value

Join = Callable[[str], Awaitable[FleetStore]]
EXPIRE = f"UPDATE outbox.replica SET seen_at = now() - interval '{HEARTBEAT_TTL_S + 1} s' WHERE name = %s"  # noqa: S608
SET_BACK = "UPDATE outbox.replica SET seen_at = seen_at + interval '1 h', joined_at = joined_at + interval '1 h'"
IDLE = "SELECT pg_sequence_last_value('outbox.idle') > 0"


@pytest.fixture
def served() -> ServedDestinations:
    """The destinations that every replica serves."""
    return ServedDestinations([Destination("shop", ""), Destination("mail", "")])


@pytest.fixture
async def join(open_database: Callable[..., Awaitable[Database]], served: ServedDestinations) -> Join:
    """A factory that returns the `FleetStore` of a new replica with the given name."""

    async def start(name: str) -> FleetStore:
        return FleetStore(await open_database(), served, name=name)

    return start


async def known(fleet: FleetStore) -> dict[str, bool]:
    """Sends a heartbeat, and maps each live replica's name to whether it has seen the calling replica."""
    return {each.name: each.has_seen_us for each in await fleet.heartbeat({}, idle=False)}


async def test_heartbeat_publishes_the_replicas_version_and_destinations(
    join: Join, served: ServedDestinations, connection: Connection
) -> None:
    fleet = await join("one")
    await known(fleet)
    assert await rows(connection, "SELECT name, version, destinations FROM outbox.replica") == [
        ("one", __version__, ["mail", "shop"])
    ]
    served.replace([Destination("mail", "")])
    await known(fleet)
    assert await value(connection, "SELECT destinations FROM outbox.replica") == ["mail"]


async def test_joining_replica_inserts_its_row_with_its_breaker_state(join: Join, connection: Connection) -> None:
    await connection.execute("ALTER TABLE outbox.replica ADD CONSTRAINT has_state CHECK (state ? 'shop')")
    try:
        await (await join("one")).heartbeat({"shop": DestinationState("open", 1.0)}, idle=False)
    finally:
        await connection.execute("ALTER TABLE outbox.replica DROP CONSTRAINT has_state")

    assert await value(connection, "SELECT state FROM outbox.replica") == {"shop": {"breaker": "open", "until": 1.0}}


async def test_replica_counts_as_seen_by_a_peer_once_that_peer_sends_a_later_heartbeat(join: Join) -> None:
    one, two = await join("one"), await join("two")
    # A replica's own first heartbeat does not count, because another replica may be joining concurrently.
    assert await known(one) == {"one": False}
    assert await known(one) == {"one": True}
    assert await known(two) == {"one": False, "two": False}
    assert await known(two) == {"one": False, "two": True}
    assert await known(one) == {"one": True, "two": True}
    assert await known(two) == {"one": True, "two": True}


async def test_replica_is_dropped_after_it_leaves_or_sends_no_heartbeat_for_15_s(
    join: Join, connection: Connection
) -> None:
    one, two, three = [await join(name) for name in ("one", "two", "three")]
    for each in (two, three, one):
        await known(each)
    await two.leave(idle=False)
    await connection.execute(EXPIRE, ("three",))
    assert await known(one) == {"one": True}
    # A replica whose heartbeat expired rejoins as if it were new.
    assert await known(three) == {"one": False, "three": False}


async def test_deleted_replica_row_is_recreated_by_the_next_heartbeat(join: Join, connection: Connection) -> None:
    one, two = await join("one"), await join("two")
    await known(one)
    await known(two)
    await connection.execute("TRUNCATE outbox.replica")
    assert await known(one) == {"one": False}
    assert await known(two) == {"one": False, "two": False}


async def test_replicas_still_see_each_other_after_the_database_clock_is_set_back(
    join: Join, connection: Connection
) -> None:
    one, two = await join("one"), await join("two")
    for each in (one, two, one, two):
        await known(each)
    await connection.execute(SET_BACK)
    for each in (one, two, one):
        assert (await known(each)).keys() == {"one", "two"}
    assert await known(two) == {"one": True, "two": True}


async def test_replica_killed_before_the_clock_was_set_back_expires_after_15_s(
    join: Join, connection: Connection
) -> None:
    one, killed = await join("one"), await join("killed")
    for each in (one, killed, one, killed):
        await known(each)
    await connection.execute(SET_BACK)
    for _ in range(2):
        assert (await known(one)).keys() == {"one", "killed"}
    await connection.execute(
        "UPDATE outbox.replica SET seen_at = seen_at - %s * interval '1 s' WHERE name = 'killed'", [HEARTBEAT_TTL_S]
    )
    assert await known(one) == {"one": True}


async def test_heartbeat_does_not_wait_for_a_locked_peer_row_after_the_clock_is_set_back(
    join: Join, connection: Connection
) -> None:
    one, two = await join("one"), await join("two")
    for each in (one, two):
        await known(each)
    await connection.execute(SET_BACK)
    async with connection.transaction():
        await connection.execute("SELECT FROM outbox.replica WHERE name = 'two' FOR UPDATE")
        assert (await known(one)).keys() == {"one", "two"}


async def test_resumed_at_in_the_future_does_not_cancel_a_retry_after_delay(join: Join, connection: Connection) -> None:
    one, two = await join("one"), await join("two")
    await connection.execute(
        "INSERT INTO outbox.destination (name, resumed_at) VALUES ('shop', now() + interval '1 h')"
    )
    await two.heartbeat({"shop": DestinationState("held", 4e9)}, idle=False)
    await one.heartbeat({}, idle=False)
    assert one.holds == [StoredHold("shop", 4e9)]


async def test_joining_replica_deletes_stale_replica_rows(join: Join, connection: Connection) -> None:
    await known(await join("killed"))
    await connection.execute("UPDATE outbox.replica SET seen_at = now() - interval '2 min'")
    await known(await join("new"))
    assert await rows(connection, "SELECT name FROM outbox.replica") == [("new",)]


async def test_last_replica_to_leave_turns_off_notify_on_insert(join: Join, connection: Connection) -> None:
    one, two = await join("one"), await join("two")
    await one.heartbeat({}, idle=False)
    assert not await value(connection, IDLE)
    await two.heartbeat({}, idle=True)
    assert await value(connection, IDLE)
    await one.leave(idle=True)
    assert await value(connection, IDLE)
    await two.leave(idle=True)
    assert not await value(connection, IDLE)


async def test_replicas_that_leave_concurrently_turn_off_notify_on_insert(join: Join, connection: Connection) -> None:
    fleets = [await join("one"), await join("two")]
    for fleet in fleets:
        await fleet.heartbeat({}, idle=True)
    async with connection.transaction():
        # The row locks ensure that both statements take their snapshot before either deletes its row.
        await connection.execute("SELECT FROM outbox.replica FOR UPDATE")
        leaving = asyncio.gather(*(fleet.leave(idle=True) for fleet in fleets))
        await until(connection, "SELECT count(*) = 2 FROM pg_locks WHERE NOT granted")
    await leaving
    assert not await value(connection, IDLE)


async def test_heartbeat_returns_only_the_unexpired_retry_after_delays_of_other_replicas(join: Join) -> None:
    one, two = await join("one"), await join("two")
    state = {
        "shop": DestinationState("held", 4e9, since=1.7e9, server="a"),
        "past": DestinationState("held", 1.7e9),
        "mail": DestinationState("open", 4e9),
    }
    await one.heartbeat(state, idle=False)
    await two.heartbeat(state, idle=False)
    assert two.holds == [StoredHold("shop", 4e9, 1.7e9, "a")]


async def test_heartbeat_resumes_destinations_whose_timed_pause_has_expired(join: Join, connection: Connection) -> None:
    await connection.execute("TRUNCATE outbox.operation")
    await connection.execute(
        "INSERT INTO outbox.destination (name, paused_at, paused_until, paused_why) VALUES "
        "('over', now(), now(), 'x'), ('later', now(), now() + interval '1 h', 'x'), ('open', now(), NULL, 'x')"
    )
    await known(await join("one"))
    paused = "SELECT name FROM outbox.destination WHERE paused_at IS NOT NULL ORDER BY name"
    assert await rows(connection, paused) == [("later",), ("open",)]
    operations = await rows(connection, "SELECT actor, verb, destination FROM outbox.operation")
    assert operations == [("one", "resume", "over")]


async def test_heartbeat_returns_the_local_destinations_that_each_peer_does_not_serve(
    join: Join, connections: Database
) -> None:
    await known(
        FleetStore(connections, ServedDestinations([Destination("shop", ""), Destination("crm", "")]), name="two")
    )
    peers = await (await join("one")).heartbeat({}, idle=False)
    assert {each.name: each.unserved for each in peers} == {"one": set(), "two": {"mail"}}
