"""`relay status` and the metrics identify what blocks vacuum, even if the role cannot see other users' queries."""

import asyncio
import random
from collections.abc import AsyncIterator, Awaitable, Callable

import psycopg
import pytest
from psycopg.conninfo import make_conninfo

from relay.cli.status_output import status_text
from relay.database.clock import DatabaseClock
from relay.database.connection.pool import Database
from relay.maintenance.gauges import Sampler
from relay.operator.findings import table_rules
from relay.operator.findings.diagnosis import diagnose
from relay.operator.findings.facts import ExpectedConfig
from relay.operator.status import vacuum
from relay.operator.status.snapshot import Status
from relay.telemetry.counters import Counters
from tests.support.engine.jobs import Jobs
from tests.support.queries import Connection
from tests.support.waiting import WAIT_TIMEOUT_S

USUAL_DEAD_ROWS = table_rules.MIN_DEAD_ROWS
SNAPSHOT = b"SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT 1"
WRITE = b"SELECT pg_current_xact_id()"
Named = Callable[[str], Awaitable[Status]]


@pytest.fixture
async def pool(open_database: Callable[..., Awaitable[Database]]) -> Database:
    """A replica's connection pool."""
    return await open_database()


@pytest.fixture
async def holder(database: str) -> AsyncIterator[Connection]:
    """A session of another user, with a terminal escape sequence in its application name."""
    async with await psycopg.AsyncConnection.connect(database, application_name="report\x1b[2J") as connection:
        yield connection


@pytest.fixture
def wait_for_blocker(pool: Database, jobs: Jobs, monkeypatch: pytest.MonkeyPatch) -> Named:
    """A function that polls the status until the vacuum blocker has the given label, and returns that status.

    Polling is needed because autovacuum may briefly hold an older snapshot.
    """
    monkeypatch.setattr(vacuum, "_HELD_TRANSACTIONS", 1)
    monkeypatch.setattr(table_rules, "MIN_DEAD_ROWS", 0)

    async def named_(label: str) -> Status:
        await jobs.add()
        async with asyncio.timeout(WAIT_TIMEOUT_S):
            while True:
                found = await diagnose(pool, ExpectedConfig({}, 0))
                if found.vacuum_holder and found.vacuum_holder.label == label:
                    return found

    return named_


async def test_recent_transaction_is_not_reported_as_blocking_vacuum(
    pool: Database, holder: Connection, jobs: Jobs
) -> None:
    await holder.execute(SNAPSHOT)
    await jobs.add()
    assert (await diagnose(pool, ExpectedConfig({}, 0))).vacuum_holder is None


@pytest.mark.parametrize("statement", [SNAPSHOT, WRITE])
async def test_status_shows_the_session_that_blocks_vacuum_and_how_to_terminate_it(
    wait_for_blocker: Named, holder: Connection, statement: bytes
) -> None:
    await holder.execute(statement)
    pid = holder.info.backend_pid
    text = status_text(await wait_for_blocker(f"session {pid}"))
    assert f"vacuum is held back by session {pid} (user postgres, application report" in text
    assert f"SELECT pg_terminate_backend({pid})" in text
    assert "\x1b[2J" not in text


async def test_long_pg_dump_with_few_dead_rows_causes_no_vacuum_held_back_finding(
    wait_for_blocker: Named, holder: Connection, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(table_rules, "MIN_DEAD_ROWS", USUAL_DEAD_ROWS)
    await holder.execute("SET application_name = pg_dump")
    await holder.commit()
    await holder.execute(SNAPSHOT)
    found = await wait_for_blocker(f"session {holder.info.backend_pid}")
    assert "vacuum_held_back" not in [each.code for each in found.findings]
    assert found.vacuum_holder.remedy.startswith("let the backup finish")


async def test_older_writer_in_another_database_is_reported_as_the_vacuum_blocker(
    wait_for_blocker: Named, holder: Connection, database: str
) -> None:
    async with await psycopg.AsyncConnection.connect(make_conninfo(database, dbname="postgres")) as writer:
        await writer.execute(WRITE)
        await holder.execute(SNAPSHOT)
        assert (await wait_for_blocker(f"session {writer.info.backend_pid}")).vacuum_holder is not None


async def test_status_shows_a_valid_rollback_for_a_prepared_transaction_that_blocks_vacuum(
    wait_for_blocker: Named, connection: Connection
) -> None:
    await connection.execute("BEGIN")
    xid = await Jobs(connection).value("SELECT pg_current_xact_id()::xid::text")
    await connection.execute("PREPARE TRANSACTION 'it''s {name}'")
    rollback = b"ROLLBACK PREPARED 'it''s {name}'"
    try:
        text = status_text(await wait_for_blocker(f"prepared {xid}"))
        assert f"{rollback.decode()} in the database {connection.info.dbname}" in text
    finally:
        await connection.execute(rollback)


async def test_vacuum_holder_gauge_is_labeled_with_the_blocking_session(
    wait_for_blocker: Named, pool: Database, holder: Connection
) -> None:
    await holder.execute(SNAPSHOT)
    await wait_for_blocker(label := f"session {holder.info.backend_pid}")
    one = Sampler(
        pool, Counters([]), locked_by="first", clock=DatabaseClock(), every_s=lambda: 0.0, rng=random.Random(1)
    )
    async with asyncio.timeout(WAIT_TIMEOUT_S):
        while [each.holder for each in one.gauges if each.name == "relay.vacuum.holder"] != [label]:
            await one.step()
