"""Synchronization with the database clock, which provides the timestamps in request signatures."""

import asyncio
import logging
import math
import random

import pytest

from relay.database import clock as clock_module
from relay.database.clock import DatabaseClock
from relay.maintenance.gauges import Sampler
from relay.telemetry.counters import Counters
from tests.support.clock import jump_wall_clock
from tests.support.log_records import relay_records


async def test_clock_reading_with_a_slow_round_trip_does_not_replace_an_existing_offset(
    open_database, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(clock_module, "_MAX_ROUND_TRIP_S", -1.0)
    database, clock = await open_database(), DatabaseClock()
    async with database.transaction() as transaction:
        await clock.synchronize(transaction)
        first_s = clock.offset_s
        await clock.synchronize(transaction)
    assert first_s is not None
    assert clock.offset_s == first_s


async def test_clock_reading_with_a_slow_round_trip_is_accepted_after_the_wall_clock_jumps(
    open_database, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(clock_module, "_MAX_ROUND_TRIP_S", -1.0)
    database, clock = await open_database(), DatabaseClock()
    async with database.transaction() as transaction:
        await clock.synchronize(transaction)
        jump_wall_clock(monkeypatch)
        await clock.synchronize(transaction)
    assert not clock.has_jumped()


async def test_wall_clock_jump_during_synchronization_requires_another_synchronization(
    open_database, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The database may have read its clock before the machine was suspended."""
    database, clock = await open_database(), DatabaseClock()
    async with database.transaction() as transaction:
        asyncio.get_running_loop().call_soon(jump_wall_clock, monkeypatch)
        await clock.synchronize(transaction)
    assert clock.has_jumped()


async def test_clock_skew_and_its_resolution_are_each_logged_once(
    open_database, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    sampler = Sampler(
        await open_database(),
        Counters([]),
        locked_by="first",
        clock=DatabaseClock(),
        every_s=lambda: 0.0,
        rng=random.Random(1),
    )
    for tolerance_s in (-1.0, -1.0, math.inf, math.inf):
        monkeypatch.setattr(clock_module, "MAX_CLOCK_SKEW_S", tolerance_s)
        await sampler.step()
    logged = [each.getMessage() for each in relay_records(caplog)]
    assert [name for name in logged if name.startswith("clock_")] == ["clock_differs", "clock_agrees"]
