"""An idle replica finds a new job through a NOTIFY, or by polling."""

import psycopg
import pytest

from tests.support.environment import POOLER
from tests.support.installation import Installation
from tests.support.queries import Connection, until, value
from tests.support.receiver import Receiver

# Sweeps are so rare that only claims use the connection pool.
QUIET = {"sweep_s": 3600}
IDLE = "SELECT pg_sequence_last_value('outbox.idle') > 0"
SILENT_FOR = (
    "SELECT now() - max(state_change) > %s * interval '1 s' FROM pg_stat_activity"
    " WHERE datname = current_database() AND application_name LIKE 'relay %%' AND application_name NOT LIKE '%% listen'"
)
CLAIMED_BEFORE = "INSERT INTO outbox.job (topic, destination, payload, claims) VALUES ('t', 'shop', %s, 1)"
INSERT = "INSERT INTO outbox.job (topic, destination, payload) VALUES ('t', 'shop', %s)"


@pytest.mark.skipif(POOLER == "poll", reason="a pooler in transaction mode swallows NOTIFY")
async def test_notify_makes_an_idle_replica_claim(
    installation: Installation, connection: Connection, receiver: Receiver, database: str
) -> None:
    installation.configure({"shop": {"url": receiver.url()}}, replica={"poll_s": 600}, retention=QUIET)
    await installation.start()
    await until(connection, IDLE)
    await until(connection, SILENT_FOR, 0.8)
    # There are no jobs, so only the NOTIFY can cause a claim. The SHARE lock allows polls but blocks the claim, which
    # then shows up in pg_locks.
    async with await psycopg.AsyncConnection.connect(database) as locker:
        await locker.execute("LOCK TABLE outbox.job IN SHARE MODE")
        await connection.execute("NOTIFY outbox, 'shop'")
        await until(
            connection, "SELECT count(*) > 0 FROM pg_locks WHERE relation = 'outbox.job'::regclass AND NOT granted"
        )


@pytest.mark.timed
@pytest.mark.skipif(POOLER == "poll", reason="a pooler in transaction mode swallows NOTIFY")
async def test_notify_wakes_an_idle_replica_before_its_next_poll(
    installation: Installation, connection: Connection, receiver: Receiver
) -> None:
    installation.configure({"shop": {"url": receiver.url()}}, replica={"poll_s": 600}, retention=QUIET)
    await installation.start()
    # The poll interval doubles while no job is found, so after a quiet period the next poll is not imminent.
    waits_s = {"announced": 0.0, "unannounced": 0.0}
    for number in range(3):
        for kind in waits_s:
            await until(connection, IDLE)
            await until(connection, SILENT_FOR, 0.8)
            # With session_replication_role = replica, a row with claims > 0 fires no trigger and sends no NOTIFY.
            await connection.execute(
                "SELECT set_config('session_replication_role', %s, false)",
                ("replica" if kind == "unannounced" else "origin",),
            )
            # The job can arrive before the INSERT returns, so the arrivals are counted first.
            arrived = len(receiver.arrivals)
            await connection.execute(CLAIMED_BEFORE, (f'"{kind} {number}"',))
            await receiver.wait_for(arrived + 1)
            await until(connection, "SELECT bool_and(status = 'done') FROM outbox.job")
            waits_s[kind] += await value(
                connection,
                "SELECT extract(epoch FROM finished_at - created_at)::float8 FROM outbox.job ORDER BY id DESC LIMIT 1",
            )
    assert waits_s["announced"] < waits_s["unannounced"] / 2


@pytest.mark.skipif(POOLER == "poll", reason="a replica that hears no NOTIFY raises no idle flag")
async def test_polling_finds_a_job_from_a_long_transaction_that_sent_no_notify(
    installation: Installation, connection: Connection, receiver: Receiver
) -> None:
    installation.configure({"shop": {"url": receiver.url()}}, retention=QUIET)
    async with await psycopg.AsyncConnection.connect(installation.dsn) as producer:
        # The idle flag is not set yet, so the trigger sends no NOTIFY.
        await producer.execute(INSERT, ("1",))
        await installation.start()
        await until(connection, IDLE)
        await producer.commit()
    await receiver.wait_for(1)


async def test_with_notify_off_jobs_are_found_by_polling_alone(
    installation: Installation, connection: Connection, receiver: Receiver
) -> None:
    installation.configure({"shop": {"url": receiver.url()}}, replica={"notify": False}, retention=QUIET)
    await installation.start("polling")
    await until(connection, SILENT_FOR, 0.1)
    await connection.execute(INSERT, ("1",))
    await receiver.wait_for(1)
    assert await value(connection, "SELECT pg_sequence_last_value('outbox.idle')") == 0
    # A pooler's idle server connections keep the names of earlier tests' replicas, so only this replica's name counts.
    listeners = "SELECT count(*) FROM pg_stat_activity WHERE application_name LIKE 'relay polling-% listen'"
    assert await value(connection, listeners) == 0
    # PREPARE TRANSACTION fails in a transaction that has sent a NOTIFY, so it works only with `notify` off.
    await connection.execute("BEGIN")
    await connection.execute(INSERT, ("2",))
    await connection.execute("PREPARE TRANSACTION 'two'")
    await connection.execute("COMMIT PREPARED 'two'")
    await receiver.wait_for(2)
