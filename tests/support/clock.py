"""Clocks that a test stops or sets."""

import contextlib
import time
from collections.abc import Callable, Iterator
from types import SimpleNamespace

import pytest

from relay.database import clock


@contextlib.contextmanager
def stopped_clock() -> Iterator[Callable[[], None]]:
    """Stops the monotonic clock, and so the event loop's timers, until the yielded function is called or the end.

    So a short time limit cannot expire before a test has reached the state that it is about. The clock then jumps to
    the true time, so a test takes no longer.
    """
    now_s = time.monotonic()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(time, "monotonic", lambda: now_s)
        yield patch.undo


@pytest.fixture
def skip_time(monkeypatch: pytest.MonkeyPatch) -> Callable[[float], None]:
    """Sets the monotonic clock, and so the event loop's timers, ahead by so many seconds until the test ends.

    A time limit that one wait must reach and another must beat can then be so long that no stall reaches it.
    """

    def skip(seconds: float) -> None:
        before = time.monotonic
        monkeypatch.setattr(time, "monotonic", lambda: before() + seconds)

    return skip


def jump_wall_clock(monkeypatch: pytest.MonkeyPatch) -> None:
    """Lets `Clock` find this machine's time an hour ahead of the monotonic clock, as after a suspension."""
    later = SimpleNamespace(time=lambda: time.time() + 3_600, monotonic=time.monotonic)
    monkeypatch.setattr(clock, "time", later)
