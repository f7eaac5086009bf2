"""Keeps a short time limit from expiring before a test has reached the state that it is about."""

import contextlib
import time
from collections.abc import Callable, Iterator

import pytest


@contextlib.contextmanager
def stopped_clock() -> Iterator[Callable[[], None]]:
    """Stops the monotonic clock, and so the event loop's timers, until the yielded function is called or the end.

    The clock then jumps to the true time, so a test takes no longer.
    """
    now_s = time.monotonic()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(time, "monotonic", lambda: now_s)
        yield patch.undo
