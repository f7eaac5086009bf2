"""Helpers that stop or advance the clock in a test."""

import contextlib
import time
from collections.abc import Callable, Iterator
from types import SimpleNamespace

import pytest

from relay.database import clock


@contextlib.contextmanager
def stopped_clock() -> Iterator[Callable[[], None]]:
    """Freezes the monotonic clock and the event loop's timers until the block ends or the yielded function is called.

    This keeps a short timeout from expiring before the test has reached the state under test. The clock then jumps to
    the real time, so the test does not take longer.
    """
    now_s = time.monotonic()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(time, "monotonic", lambda: now_s)
        yield patch.undo


@pytest.fixture
def skip_time(monkeypatch: pytest.MonkeyPatch) -> Callable[[float], None]:
    """Returns a function that advances the monotonic clock and the event loop's timers for the rest of the test.

    A test can then use a timeout that is too long to expire accidentally on a slow machine, and trigger it on demand.
    """

    def skip(seconds: float) -> None:
        before = time.monotonic
        monkeypatch.setattr(time, "monotonic", lambda: before() + seconds)

    return skip


def jump_wall_clock(monkeypatch: pytest.MonkeyPatch) -> None:
    """Moves the wall clock that `Clock` reads one hour ahead of the monotonic clock, as after a system suspend."""
    later = SimpleNamespace(time=lambda: time.time() + 3_600, monotonic=time.monotonic)
    monkeypatch.setattr(clock, "time", later)
