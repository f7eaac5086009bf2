"""Reference cycles are freed on a schedule, and the frequent ones in libraries hold little memory until then."""

import asyncio
import contextlib
import gc
import weakref

import pytest
from opentelemetry.sdk.trace import ReadableSpan

from relay.runtime import garbage
from relay.tasks import background_task
from relay.telemetry import otlp
from tests.support.receiver import raw_receiver, respond_with
from tests.support.waiting import eventually


class Cycle:
    def __init__(self) -> None:
        self.itself = self


def count_spans() -> int:
    return sum(type(each) is ReadableSpan for each in gc.get_objects())


async def test_old_cycle_is_freed_by_the_periodic_collection(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(garbage, "INTERVAL_S", 0.01)
    cycle = Cycle()
    gc.collect()  # moves the object to the oldest generation
    reference = weakref.ref(cycle)
    gc.disable()
    try:
        del cycle
        async with background_task(garbage.collect_periodically(), "garbage"):
            await eventually(lambda: reference() is None)
    finally:
        gc.enable()


@contextlib.asynccontextmanager
async def burst_of_objects():
    """Starts the periodic collection, then yields many new objects and a weak reference to a dead cycle."""
    gc.disable()
    try:
        async with background_task(garbage.collect_periodically(), "garbage"):
            await asyncio.sleep(0)  # lets the task start
            yield [[] for _ in range(1_000_000)], weakref.ref(Cycle())
    finally:
        gc.enable()


async def test_collection_is_postponed_during_a_burst_of_objects(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(garbage, "INTERVAL_S", 0.01)
    async with burst_of_objects() as (_objects, reference):
        await asyncio.sleep(10 * garbage.INTERVAL_S)  # timers fire in order, so a due collection would run first
        assert reference() is not None


async def test_postponed_collection_runs_when_the_burst_ends(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(garbage, "INTERVAL_S", 0.01)
    monkeypatch.setattr(garbage, "_MAX_INTERVAL_S", 3600)
    async with burst_of_objects() as (objects, reference):
        await asyncio.sleep(10 * garbage.INTERVAL_S)
        objects.clear()
        await eventually(lambda: reference() is None)


async def test_postponed_collection_runs_after_the_maximum_interval(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(garbage, "INTERVAL_S", 0.01)
    monkeypatch.setattr(garbage, "_MAX_INTERVAL_S", 0.05)
    async with burst_of_objects() as (_objects, reference):
        await eventually(lambda: reference() is None)


async def test_spans_of_a_failed_export_are_freed_without_a_collection(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    async with raw_receiver(respond_with()) as collector:
        monkeypatch.setenv("OTEL_EXPORTER_OTLP_ENDPOINT", collector.url(""))
        monkeypatch.setenv("OTEL_EXPORTER_OTLP_TIMEOUT", "0.5")  # too short for a retry
        traces = otlp.start_traces("one")
        assert traces is not None
        gc.collect()
        before = count_spans()
        gc.disable()
        try:
            traces.record_settle(1, 0.0)
            await traces.close()
            await eventually(lambda: "traces_not_exported" in caplog.messages)
            await eventually(lambda: count_spans() <= before, within_s=20)
        finally:
            gc.enable()
