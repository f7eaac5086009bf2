"""`relay advance-ids`, which moves job ids past those that another outbox has used."""

import asyncio
import os
import sys

import psycopg
import pytest

import outbox_receiver
from relay.database.statements import SQL
from tests.integration.cli.jobs import Insert
from tests.integration.cli.running import Relay
from tests.support.queries import Connection, rows
from tests.support.waiting import eventually

INSERT = "INSERT INTO outbox.job (topic, destination, payload) VALUES ('t', 'billing', '{}') RETURNING id"
BACKFILL = {"destination": "archive", "source": "billing", "topic": None, "since": None}
CLOCK_ID = "(extract(epoch FROM clock_timestamp()) * 1000000)::bigint"


async def restore(connection, last_id):
    """Rewinds the outbox to just after job `last_id` was inserted, in a way that the id stamp does not detect."""
    await connection.execute("TRUNCATE outbox.backfill, outbox.operation RESTART IDENTITY")
    await connection.execute("DELETE FROM outbox.job WHERE id > %s", (last_id,))
    await set_sequence(connection, last_id)


async def set_sequence(connection, last_id):
    await connection.execute("SELECT setval('outbox.job_id_seq', %s)", (last_id,))


async def reserve(connection):
    """Starts a backfill and returns the last id that the backfill reserved."""
    await connection.execute("TRUNCATE outbox.backfill")
    await connection.execute(SQL["backfill_start"], BACKFILL)
    [(last_id,)] = await rows(connection, "SELECT last_id FROM outbox.backfill")
    return last_id


async def advanced_an_hour_ago(connection):
    await connection.execute(f"SELECT setval('outbox.job_id_seq', {CLOCK_ID} - 3600000000)")


async def test_advance_ids_does_not_lower_the_sequence_when_the_job_table_is_empty(
    relay: Relay, connection: Connection, insert: Insert
):
    await set_sequence(connection, 20_000_001)
    advanced = (await relay("advance-ids", "--json")).json
    assert (advanced["from_id"], advanced["complete"]) == (20_000_001, True)
    assert 20_000_001 < advanced["to_id"] == await insert() - 1 < 2**53


async def test_receiver_that_drops_older_events_accepts_new_events_after_advance_ids(
    relay: Relay, connection: Connection, insert: Insert
):
    async def processed(sequence):
        event = outbox_receiver.Event(os.urandom(8).hex(), b"", "t", "order-1", sequence)
        return bool(await (await connection.execute(*outbox_receiver.psycopg(event, drop_older=True))).fetchone())

    await connection.execute("SET search_path = pg_temp")
    await connection.execute(outbox_receiver.SCHEMA)
    backup = await insert()
    await reserve(connection)
    assert await processed(await insert())
    for _ in range(2):
        await restore(connection, backup)
        assert not await processed(await insert())
        assert (await relay("advance-ids")).code == 0
        assert await processed(await insert())


async def test_advance_ids_skips_ids_reserved_by_backfills_that_were_lost_in_a_restore(
    relay: Relay, connection: Connection, insert: Insert
):
    backup = await insert()
    await advanced_an_hour_ago(connection)
    before = await insert()
    for _ in range(3):
        await reserve(connection)
        lost = await insert()
    # The old job makes the id range wide, but a backfill sizes its reservation by the number of jobs.
    assert lost - before < 3 * 11_010_000
    await restore(connection, backup)
    await relay("advance-ids")
    assert lost < await insert() < 2**53


async def test_backfill_sizes_its_id_reservation_by_the_number_of_jobs(connection: Connection, insert: Insert):
    await insert()
    await advanced_an_hour_ago(connection)
    await connection.execute(
        "INSERT INTO outbox.job (topic, destination, payload) SELECT 't', 'billing', '{}' FROM generate_series(1, 9999)"
    )
    [(reserved,)] = await rows(connection, "SELECT last_id - first_id FROM outbox.reserve_ids()")
    assert 10_000 <= reserved - 10_000_000 < 20_000


async def test_backfill_can_reserve_ids_right_after_advance_ids(relay: Relay, connection: Connection, insert: Insert):
    advanced = (await relay("advance-ids", "--json")).json
    assert advanced["to_id"] < await reserve(connection) < await insert()


async def test_concurrent_advance_ids_runs_keep_ids_increasing_while_producers_insert(
    relay: Relay, database: str, connection: Connection
):
    drawn, stop = [], asyncio.Event()

    async def produce():
        while not stop.is_set():
            drawn.append((await rows(connection, INSERT))[0][0])

    async with await psycopg.AsyncConnection.connect(database) as open_transaction:
        await open_transaction.execute(INSERT)
        producer = asyncio.create_task(produce())
        await eventually(lambda: drawn)
        results = await asyncio.gather(relay("advance-ids", "--json"), relay("advance-ids", "--json"))
        stop.set()
        await producer
    assert [each.code for each in results] == [0, 0]
    assert drawn == sorted(set(drawn))
    first, second = sorted((each.json for each in results), key=lambda each: each["to_id"])
    assert first["to_id"] <= second["from_id"] <= second["to_id"] - 1_000_000
    assert await rows(connection, f"SELECT {CLOCK_ID}") >= [(second["to_id"],)]


async def test_advance_ids_requires_the_past_option_when_ids_are_ahead_of_the_clock(
    relay: Relay, connection: Connection, insert: Insert
):
    await set_sequence(connection, 2**51 + 2**50)
    known = await insert()
    await set_sequence(connection, 1)
    result = await relay("advance-ids")
    assert (result.code, "again with --past" in result.err) == (5, True)
    assert await insert() > known
    assert (await relay("advance-ids", "--past", str(known + 10**9))).code == 0
    highest = await insert()
    assert highest > known + 10**9
    assert (await relay("advance-ids", "--past", "1")).code == 0
    assert await insert() > highest


async def test_advance_ids_rejects_2_to_the_53_as_the_highest_known_id(
    relay: Relay, connection: Connection, insert: Insert
):
    assert (await relay("advance-ids", "--past", str(2**53))).code == 2
    with pytest.raises(psycopg.DataError, match=r"above 2\^52"):
        await connection.execute("SELECT outbox.advance_ids(%s)", (2**53,))
    assert await insert() == 1


async def test_advance_ids_changes_nothing_when_local_and_database_clocks_differ(
    database: str, insert: Insert, tmp_path
):
    (tmp_path / "sitecustomize.py").write_text("import time\n\nreal = time.time\ntime.time = lambda: real() + 600\n")
    environment = {"RELAY_DATABASE_DSN": database, "PYTHONPATH": str(tmp_path)}
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-m", "relay", "advance-ids", env=environment, cwd=tmp_path, stderr=asyncio.subprocess.PIPE
    )
    _, error = await process.communicate()
    assert (process.returncode, b"which clock is wrong" in error) == (5, True)
    assert await insert() == 1


async def test_advance_ids_also_advances_the_operation_and_replay_sequences(relay: Relay, connection: Connection):
    await connection.execute("INSERT INTO outbox.operation (actor, verb) VALUES ('me', 'sync')")
    replay = (
        "INSERT INTO outbox.replay (destination, actor, rate_per_s, since, until, collected_up_to)"
        " VALUES (%s, 'me', 1, now(), now(), now())"
    )
    await connection.execute(replay, ("billing",))
    await connection.execute(
        "ALTER TABLE outbox.operation ALTER id RESTART; ALTER TABLE outbox.replay ALTER id RESTART"
    )
    assert (await relay("advance-ids", "--why", "restored")).code == 0
    await connection.execute(replay, ("search",))
    newest = (await relay("operations", "--json")).lines[0]
    assert (newest["verb"], newest["detail"]["why"]) == ("advance-ids", "restored")
