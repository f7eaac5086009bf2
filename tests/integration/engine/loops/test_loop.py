"""Which failures a loop survives, and when it calls its step."""

import asyncio
import logging
import random

import psycopg
import pytest

from relay.engine.loops import Loop
from tests.support.log_records import relay_records

NEVER = float("inf")


async def run(steps: list[float | BaseException]) -> list[float]:
    """Runs a loop whose step has these results, one after the other. Returns when each began (monotonic)."""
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


async def test_an_unreachable_database_is_logged_once(caplog: pytest.LogCaptureFixture) -> None:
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


async def test_the_loop_chooses_longer_pauses_while_the_database_is_unreachable() -> None:
    async def step() -> float:
        raise psycopg.OperationalError("unreachable")

    loop = Loop("test", step, random.Random(1))
    pauses_s = [await loop._try_step() for _ in range(4)]
    assert sum(pauses_s[2:]) > sum(pauses_s[:2]) > 0


@pytest.mark.timed
async def test_pauses_grow_while_the_database_is_unreachable() -> None:
    outage: list[float | BaseException] = [psycopg.OperationalError("unreachable") for _ in range(5)]
    began = await run([*outage, 0])
    # Pauses double, with a jitter of half of them either way. So the sum of two always grows.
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
async def test_a_shortage_of_the_replica_is_told_from_one_of_the_server(caplog, monkeypatch, error, name):
    monkeypatch.setattr("relay.telemetry.exhaustion._last_seen_s", {})
    monkeypatch.setattr("relay.engine.loops._SHORTAGE_PAUSE_S", 0.0)
    await run([error, error])
    assert logged(caplog) == [name]


async def test_a_bug_is_logged_with_its_traceback_and_the_loop_goes_on(caplog: pytest.LogCaptureFixture) -> None:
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
async def test_a_fault_of_the_database_is_named(
    error: psycopg.Error, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO, "relay")
    await run([error, error, 0, 0])
    assert logged(caplog) == [name, "database_back"]
    assert all(record.exc_info is None for record in relay_records(caplog))


async def test_a_different_fault_is_logged_too(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "relay")
    await run([psycopg.OperationalError("unreachable"), psycopg.errors.UndefinedTable("missing"), 0, 0])
    assert logged(caplog) == ["database_away", "schema_missing", "database_back"]


async def test_a_conflict_is_no_outage_and_the_step_is_repeated(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "relay")
    assert (
        len(await run([psycopg.errors.LockNotAvailable("locked"), psycopg.errors.DeadlockDetected("deadlock"), 0])) == 3
    )
    assert logged(caplog) == ["conflict", "conflict"]


async def test_a_loop_without_a_next_step_can_be_woken_and_stopped() -> None:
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


async def test_a_stopped_loop_finishes_its_current_step() -> None:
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


async def test_a_loop_that_starts_late_keeps_the_pause_after_its_first_step():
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
