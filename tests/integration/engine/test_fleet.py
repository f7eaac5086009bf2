"""The table of live replicas: who is in it, and who knows whom."""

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
    """The destinations of every replica."""
    return ServedDestinations([Destination("shop", ""), Destination("mail", "")])


@pytest.fixture
async def join(open_database: Callable[..., Awaitable[Database]], served: ServedDestinations) -> Join:
    """Starts a replica with this name."""

    async def start(name: str) -> FleetStore:
        return FleetStore(await open_database(), served, name=name)

    return start


async def known(fleet: FleetStore) -> dict[str, bool]:
    """Every live replica after a beat, and whether it knows this one."""
    return {each.name: each.has_seen_us for each in await fleet.heartbeat({}, idle=False)}


async def test_a_replica_publishes_its_version_and_destinations(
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


async def test_a_joining_replica_is_never_seen_without_its_breakers(join: Join, connection: Connection) -> None:
    await connection.execute("ALTER TABLE outbox.replica ADD CONSTRAINT has_state CHECK (state ? 'shop')")
    try:
        await (await join("one")).heartbeat({"shop": DestinationState("open", 1.0)}, idle=False)
    finally:
        await connection.execute("ALTER TABLE outbox.replica DROP CONSTRAINT has_state")

    assert await value(connection, "SELECT state FROM outbox.replica") == {"shop": {"breaker": "open", "until": 1.0}}


async def test_every_replica_seen_after_a_join_knows_the_new_one(join: Join) -> None:
    one, two = await join("one"), await join("two")
    # Its own first beat does not count, since another replica may be joining at the same time.
    assert await known(one) == {"one": False}
    assert await known(one) == {"one": True}
    assert await known(two) == {"one": False, "two": False}
    assert await known(two) == {"one": False, "two": True}
    assert await known(one) == {"one": True, "two": True}
    assert await known(two) == {"one": True, "two": True}


async def test_a_replica_that_leaves_or_is_silent_for_15_s_is_gone(join: Join, connection: Connection) -> None:
    one, two, three = [await join(name) for name in ("one", "two", "three")]
    for each in (two, three, one):
        await known(each)
    await two.leave(idle=False)
    await connection.execute(EXPIRE, ("three",))
    assert await known(one) == {"one": True}
    # After a freeze it joins again, as if it were new.
    assert await known(three) == {"one": False, "three": False}


async def test_rows_that_were_deleted_come_back_with_the_next_heartbeat(join: Join, connection: Connection) -> None:
    one, two = await join("one"), await join("two")
    await known(one)
    await known(two)
    await connection.execute("TRUNCATE outbox.replica")
    assert await known(one) == {"one": False}
    assert await known(two) == {"one": False, "two": False}


async def test_a_clock_that_is_set_back_separates_no_replicas(join: Join, connection: Connection) -> None:
    one, two = await join("one"), await join("two")
    for each in (one, two, one, two):
        await known(each)
    await connection.execute(SET_BACK)
    for each in (one, two, one):
        assert (await known(each)).keys() == {"one", "two"}
    assert await known(two) == {"one": True, "two": True}


async def test_a_replica_killed_before_the_clock_was_set_back_counts_for_15_s(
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


async def test_a_heartbeat_waits_for_no_other_row_after_the_clock_was_set_back(
    join: Join, connection: Connection
) -> None:
    one, two = await join("one"), await join("two")
    for each in (one, two):
        await known(each)
    await connection.execute(SET_BACK)
    async with connection.transaction():
        await connection.execute("SELECT FROM outbox.replica WHERE name = 'two' FOR UPDATE")
        assert (await known(one)).keys() == {"one", "two"}


async def test_a_resume_from_before_the_clock_was_set_back_hides_no_retry_after(
    join: Join, connection: Connection
) -> None:
    one, two = await join("one"), await join("two")
    await connection.execute(
        "INSERT INTO outbox.destination (name, resumed_at) VALUES ('shop', now() + interval '1 h')"
    )
    await two.heartbeat({"shop": DestinationState("held", 4e9)}, idle=False)
    await one.heartbeat({}, idle=False)
    assert one.holds == [StoredHold("shop", 4e9)]


async def test_a_joining_replica_deletes_the_rows_of_killed_ones(join: Join, connection: Connection) -> None:
    await known(await join("killed"))
    await connection.execute("UPDATE outbox.replica SET seen_at = now() - interval '2 min'")
    await known(await join("new"))
    assert await rows(connection, "SELECT name FROM outbox.replica") == [("new",)]


async def test_the_last_replica_lowers_the_idle_flag(join: Join, connection: Connection) -> None:
    one, two = await join("one"), await join("two")
    await one.heartbeat({}, idle=False)
    assert not await value(connection, IDLE)
    await two.heartbeat({}, idle=True)
    assert await value(connection, IDLE)
    await one.leave(idle=True)
    assert await value(connection, IDLE)
    await two.leave(idle=True)
    assert not await value(connection, IDLE)


async def test_replicas_that_leave_together_lower_the_idle_flag(join: Join, connection: Connection) -> None:
    fleets = [await join("one"), await join("two")]
    for fleet in fleets:
        await fleet.heartbeat({}, idle=True)
    async with connection.transaction():
        # Both statements have their snapshot before either deletes its row.
        await connection.execute("SELECT FROM outbox.replica FOR UPDATE")
        leaving = asyncio.gather(*(fleet.leave(idle=True) for fleet in fleets))
        await until(connection, "SELECT count(*) = 2 FROM pg_locks WHERE NOT granted")
    await leaving
    assert not await value(connection, IDLE)


async def test_the_waits_of_other_replicas_are_returned(join: Join) -> None:
    one, two = await join("one"), await join("two")
    state = {
        "shop": DestinationState("held", 4e9, since=1.7e9, server="a"),
        "past": DestinationState("held", 1.7e9),
        "mail": DestinationState("open", 4e9),
    }
    await one.heartbeat(state, idle=False)
    await two.heartbeat(state, idle=False)
    assert two.holds == [StoredHold("shop", 4e9, 1.7e9, "a")]


async def test_a_heartbeat_ends_the_pauses_whose_time_is_over(join: Join, connection: Connection) -> None:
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


async def test_a_heartbeat_reads_which_of_its_destinations_the_others_do_not_serve(
    join: Join, connections: Database
) -> None:
    await known(
        FleetStore(connections, ServedDestinations([Destination("shop", ""), Destination("crm", "")]), name="two")
    )
    peers = await (await join("one")).heartbeat({}, idle=False)
    assert {each.name: each.unserved for each in peers} == {"one": set(), "two": {"mail"}}
