"""How a background `Loop` handles and logs errors, and when it runs its step function."""

import asyncio
import logging
import random

import psycopg
import pytest

from relay.engine.loops import Loop
from tests.support.log_records import relay_records

NEVER = float("inf")


async def run(steps: list[float | BaseException]) -> list[float]:
    """Runs a loop whose steps return or raise the items of `steps`. Returns each step's monotonic start time."""
    began: list[float] = []
    clock = asyncio.get_running_loop().time

    async def step() -> float:
        began.append(clock())
        result = steps[len(began) - 1]
        if len(began) == len(steps):
            loop.stop()
        if isinstance(result, BaseException):
            raise result
        return result

    loop = Loop("test", step, random.Random(1))
    async with asyncio.timeout(30):
        await loop.run()
    return began


def logged(caplog: pytest.LogCaptureFixture) -> list[str]:
    return [record.getMessage() for record in relay_records(caplog)]


async def test_unreachable_database_is_logged_once(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "relay")
    began = await run(
        [
            psycopg.OperationalError("unreachable"),
            psycopg.OperationalError("unreachable"),
            psycopg.InterfaceError(),
            0,
            0,
        ]
    )
    assert len(began) == 5
    assert logged(caplog) == ["database_away", "database_back"]


async def test_computed_backoff_grows_while_the_database_is_unreachable() -> None:
    async def step() -> float:
        raise psycopg.OperationalError("unreachable")

    loop = Loop("test", step, random.Random(1))
    pauses_s = [await loop._try_step() for _ in range(4)]
    assert sum(pauses_s[2:]) > sum(pauses_s[:2]) > 0


@pytest.mark.timed
async def test_measured_pauses_grow_while_the_database_is_unreachable() -> None:
    outage: list[float | BaseException] = [psycopg.OperationalError("unreachable") for _ in range(5)]
    began = await run([*outage, 0])
    # Pauses double, with up to 50% jitter in either direction. Two consecutive pauses therefore always take longer than
    # the two before.
    assert began[4] - began[2] > began[2] - began[0]


@pytest.mark.parametrize(
    ("error", "name"),
    [
        (MemoryError(), "resources_exhausted"),
        (RuntimeError("can't start new thread"), "resources_exhausted"),
        (psycopg.DatabaseError("out of memory for query result"), "resources_exhausted"),
        (psycopg.OperationalError("input failed: cannot allocate memory for input buffer"), "resources_exhausted"),
        (psycopg.errors.OutOfMemory("out of memory"), "database_away"),
        (psycopg.OperationalError("connection failed: FATAL:  out of memory"), "database_away"),
    ],
)
async def test_local_resource_exhaustion_is_distinguished_from_server_out_of_memory(caplog, monkeypatch, error, name):
    monkeypatch.setattr("relay.telemetry.exhaustion._last_seen_s", {})
    monkeypatch.setattr("relay.engine.loops._SHORTAGE_PAUSE_S", 0.0)
    await run([error, error])
    assert logged(caplog) == [name]


async def test_unexpected_exception_is_logged_with_a_traceback_and_the_loop_continues(
    caplog: pytest.LogCaptureFixture,
) -> None:
    assert len(await run([ZeroDivisionError("a bug"), 0])) == 2
    assert logged(caplog) == ["loop_crashed"]
    assert relay_records(caplog)[0].exc_info is not None
    assert isinstance(relay_records(caplog)[0].exc_info[1], ZeroDivisionError)


@pytest.mark.parametrize(
    ("error", "name"),
    [
        (psycopg.errors.UndefinedTable('relation "outbox.job" does not exist'), "schema_missing"),
        (psycopg.errors.UndefinedColumn("column j.claims does not exist"), "schema_missing"),
        (psycopg.errors.InvalidSchemaName('schema "outbox" does not exist'), "schema_missing"),
        (psycopg.errors.WrongObjectType('"job" is not a table'), "schema_missing"),
        (psycopg.errors.DatatypeMismatch('column "claims" is of type text'), "schema_missing"),
        (psycopg.errors.InvalidColumnReference("there is no unique constraint"), "schema_missing"),
        (psycopg.errors.InsufficientPrivilege("permission denied for table job"), "privilege_missing"),
        (psycopg.errors.InternalError_("unable to read data from DB node 0"), "database_away"),
    ],
    ids=["table", "column", "schema", "kind", "type", "constraint", "privilege", "server behind pgpool-II"],
)
async def test_database_error_is_logged_once_by_category_without_a_traceback(
    error: psycopg.Error, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO, "relay")
    await run([error, error, 0, 0])
    assert logged(caplog) == [name, "database_back"]
    assert all(record.exc_info is None for record in relay_records(caplog))


async def test_change_of_database_error_category_is_logged(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "relay")
    await run([psycopg.OperationalError("unreachable"), psycopg.errors.UndefinedTable("missing"), 0, 0])
    assert logged(caplog) == ["database_away", "schema_missing", "database_back"]


async def test_lock_timeout_and_deadlock_are_logged_as_conflicts_and_retried(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "relay")
    assert (
        len(await run([psycopg.errors.LockNotAvailable("locked"), psycopg.errors.DeadlockDetected("deadlock"), 0])) == 3
    )
    assert logged(caplog) == ["conflict", "conflict"]


async def test_loop_with_no_scheduled_step_can_be_woken_and_stopped() -> None:
    stepped = asyncio.Event()

    async def step() -> float:
        stepped.set()
        return NEVER

    loop = Loop("test", step, random.Random(1))
    async with asyncio.timeout(30), asyncio.TaskGroup() as group:
        group.create_task(loop.run())
        for _ in range(3):
            await stepped.wait()
            stepped.clear()
            loop.wake()
        await stepped.wait()
        loop.stop()


async def test_stopped_loop_finishes_its_current_step() -> None:
    inside, advance, finished = asyncio.Event(), asyncio.Event(), asyncio.Event()

    async def step() -> float:
        inside.set()
        await advance.wait()
        finished.set()
        return 0.0

    loop = Loop("test", step, random.Random(1))
    async with asyncio.timeout(30), asyncio.TaskGroup() as group:
        group.create_task(loop.run())
        await inside.wait()
        loop.stop()
        advance.set()
    assert finished.is_set()


async def test_loop_with_a_delayed_start_honors_the_pause_after_its_first_step():
    steps = asyncio.Queue()

    async def step():
        steps.put_nowait(None)
        return NEVER

    loop = Loop("test", step, random.Random(1))
    running = asyncio.create_task(loop.run(after_s=0.001))
    await steps.get()
    loop.stop()
    await running
    assert steps.empty()
