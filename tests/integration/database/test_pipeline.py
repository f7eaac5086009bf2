"""`PipelineExecutor`, which sends several statements in one round trip: results, errors and preparation."""

import asyncio
from collections.abc import AsyncIterator

import psycopg
import pytest
from psycopg import errors

from relay.database.connection.adapters import adapters
from relay.database.connection.pipeline import MAX_PREPARED, PipelineExecutor
from relay.database.statements import Parameters
from tests.support.queries import Connection, rows
from tests.support.waiting import eventually

DIVIDE = b"SELECT 6 / %(by)s"
ECHO = b"SELECT %(value)s"


@pytest.fixture
async def session(database: str) -> AsyncIterator[Connection]:
    """The connection that the pipeline executor uses."""
    async with await psycopg.AsyncConnection.connect(database, autocommit=True, prepare_threshold=None) as session:
        yield session


@pytest.fixture(params=["prepared", "unprepared"])
def exchange(session: Connection, request: pytest.FixtureRequest) -> PipelineExecutor:
    return PipelineExecutor(session, prepare=request.param == "prepared")


async def prepared(session: Connection) -> list[int]:
    """Returns how many times each prepared statement was executed."""
    found = await session.execute("SELECT generic_plans + custom_plans FROM pg_prepared_statements")
    return [runs for (runs,) in await found.fetchall()]


async def test_each_statement_returns_its_own_rows(exchange: PipelineExecutor) -> None:
    found = await exchange.run([(DIVIDE, {"by": 2}), (b"RESET jit", {}), (DIVIDE, {"by": 3}), (b"VALUES (7), (8)", {})])
    assert found == [[(3,)], [], [(2,)], [(7,), (8,)]]


async def test_result_columns_are_accessible_by_name(exchange: PipelineExecutor) -> None:
    [[first], [second]] = await exchange.run([(b"SELECT 1 AS a, 2 AS b", {}), (b"SELECT 3 AS b, 4, 5, 6 AS a", {})])
    assert (first.a, first.b, second.a, second.b) == (1, 2, 6, 3)


async def test_lists_arrive_unchanged_wherever_their_nulls_are(database: str) -> None:
    samples = {b"int8": 2**40, b"float8": 1.5, b"bool": False, b"text": "NULL", b"bytea": b"1"}
    async with await psycopg.AsyncConnection.connect(database, autocommit=True, context=adapters()) as session:
        exchange = PipelineExecutor(session, prepare=True)
        for kind, item in samples.items():
            for value in ([], [None], [None, None], [item], [None, item], [item, None]):
                assert await exchange.run([(ECHO + b"::%b[]" % kind, {"value": value})]) == [[(value,)]]


async def test_parameter_type_can_change_between_executions(exchange: PipelineExecutor) -> None:
    for value in (1, "one", None, 1.5, [1], b"1", 1):
        assert await exchange.run([(ECHO, {"value": value})]) == [[(value,)]]


async def test_values_larger_than_the_socket_buffers_are_sent_and_received(exchange: PipelineExecutor) -> None:
    value = bytes(8 << 20)
    assert await exchange.run([(ECHO, {"value": value})] * 3) == [[(value,)]] * 3


async def test_statements_skipped_after_an_error_can_be_run_later(exchange: PipelineExecutor) -> None:
    with pytest.raises(errors.DivisionByZero):
        await exchange.run([(DIVIDE, {"by": 0}), (ECHO, {"value": 1})])
    assert await exchange.run([(DIVIDE, {"by": 2}), (ECHO, {"value": 1})]) == [[(3,)], [(1,)]]


async def test_statement_that_failed_on_a_missing_table_works_once_the_table_exists(
    exchange: PipelineExecutor, session: Connection
) -> None:
    with pytest.raises(errors.UndefinedTable):
        await exchange.run([(b"TABLE late", {})])
    await session.execute("CREATE TEMPORARY TABLE late AS SELECT 1")
    assert await exchange.run([(b"TABLE late", {})]) == [[(1,)]]


async def test_nothing_is_sent_if_a_value_cannot_be_converted(exchange: PipelineExecutor) -> None:
    with pytest.raises(psycopg.DataError):
        await exchange.run([(b"CREATE TEMPORARY TABLE early ()", {}), (ECHO, {"value": "\0"})])
    assert await exchange.run([(b"SELECT to_regclass('early')", {})]) == [[(None,)]]


async def test_terminated_session_raises_the_servers_error(exchange: PipelineExecutor, session: Connection) -> None:
    with pytest.raises(errors.AdminShutdown):
        await exchange.run([(b"SELECT pg_terminate_backend(pg_backend_pid())", {}), (ECHO, {"value": 1})])
    assert session.closed


async def test_canceling_the_task_cancels_the_running_statement(
    exchange: PipelineExecutor, connection: Connection
) -> None:
    [[(pid,)]] = await exchange.run([(b"SELECT pg_backend_pid()", {})])
    call = asyncio.create_task(exchange.run([(b"SELECT pg_sleep(600)", {}), (ECHO, {"value": 1})]))
    sleeps = "SELECT 1 FROM pg_stat_activity WHERE pid = %s AND wait_event = 'PgSleep'"
    await eventually(lambda: rows(connection, sleeps, pid))
    call.cancel()
    with pytest.raises(asyncio.CancelledError):
        await call
    assert await exchange.run([(ECHO, {"value": 2})]) == [[(2,)]]


async def test_notifications_do_not_accumulate_in_libpq(exchange: PipelineExecutor, session: Connection) -> None:
    await exchange.run([(b"LISTEN other", {}), (b"NOTIFY other", {})])
    assert session.pgconn.notifies() is None


@pytest.mark.parametrize(("prepare", "runs"), [(True, [3]), (False, [])])
async def test_repeated_statement_is_prepared_once_if_enabled_and_never_otherwise(
    session: Connection, *, prepare: bool, runs: list[int]
) -> None:
    exchange = PipelineExecutor(session, prepare=prepare)
    for by in (1, 2, 3):
        await exchange.run([(DIVIDE, {"by": by})])
    assert await prepared(session) == runs


async def test_statements_beyond_max_prepared_run_unprepared(session: Connection) -> None:
    numbers = range(MAX_PREPARED + 5)
    statements: list[tuple[bytes, Parameters]] = [(b"SELECT %d" % number, {}) for number in numbers]
    assert await PipelineExecutor(session, prepare=True).run(statements) == [[(number,)] for number in numbers]
    assert len(await prepared(session)) == MAX_PREPARED
