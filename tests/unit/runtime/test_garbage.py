"""Reference cycles are freed on a schedule, however few objects are allocated."""

import gc
import weakref

import pytest

from relay.runtime import garbage
from relay.tasks import background_task
from tests.support.waiting import eventually


class Cycle:
    def __init__(self) -> None:
        self.itself = self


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
