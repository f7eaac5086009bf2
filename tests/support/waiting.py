"""Polling helpers for conditions that a test cannot await directly, such as a change made by another process."""

import asyncio
import inspect
import time
from collections.abc import Callable
from typing import Any

#: This timeout only stops a hung test. It is far longer than any wait takes, even on a busy machine.
WAIT_TIMEOUT_S = 60.0
_EVERY_S = 0.02


async def eventually(
    condition: Callable[[], Any], what: str = "", *, within_s: float | None = WAIT_TIMEOUT_S, every_s: float = _EVERY_S
) -> Any:
    """Calls `condition`, which may be async, until its result is truthy, and returns that result.

    Raises TimeoutError after `within_s`, even if a call hangs. `what` describes the condition in the error message.
    """
    try:
        async with asyncio.timeout(within_s) as limit:
            while True:
                found = condition()
                if found := await found if inspect.isawaitable(found) else found:
                    return found
                await asyncio.sleep(every_s)
    except TimeoutError as error:
        if limit.expired():
            raise _timeout_error(condition, what, within_s) from error
        raise


def eventually_sync(
    condition: Callable[[], Any], what: str = "", *, within_s: float | None = WAIT_TIMEOUT_S, every_s: float = _EVERY_S
) -> Any:
    """Like `eventually`, but blocking, for code without an event loop."""
    began_s = time.monotonic()
    while not (found := condition()):
        if within_s is not None and time.monotonic() - began_s > within_s:
            raise _timeout_error(condition, what, within_s)
        time.sleep(every_s)
    return found


def _timeout_error(condition: Callable[[], Any], what: str, within_s: float | None) -> TimeoutError:
    return TimeoutError(f"waited {within_s:g} s for {what or getattr(condition, '__qualname__', condition)}")
