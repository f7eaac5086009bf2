"""The time for which an attempt waits for the replica's CPU. None of the receiver's time limits counts it."""

import asyncio
import math
import time
from collections.abc import Awaitable
from typing import TypeVar

from relay.errors import ShortageError
from relay.model.destination import Destination

# The request is signed before it waits, and receivers refuse a signature that is some minutes old.
MAX_WAIT_S = 30.0
# While an attempt waits, its time limit is checked no more often than this.
_CHECK_AGAIN_S = 0.05

_T = TypeVar("_T")


class CpuWait:
    """Adds up how long one attempt has waited for the replica's CPU, which may be `most_s` seconds in all.

    `due_s` is when the attempt's job became due.
    """

    __slots__ = ("_destination", "_ended_s", "_most_s", "_since_s", "_timer", "due_s")

    _timer: asyncio.TimerHandle

    def __init__(self, destination: Destination, max_s: float = MAX_WAIT_S, due_s: float = math.inf) -> None:
        self.due_s = due_s
        self._destination = destination
        self._most_s = max_s
        self._ended_s = 0.0
        self._since_s: float | None = None

    @property
    def owner(self) -> str:
        """The name under which the attempt takes turns: an endpoint's tenant, or else the destination."""
        tenancy = self._destination.endpoint_context
        return self._destination.name if tenancy is None else tenancy.tenant

    @property
    def spent_s(self) -> float:
        """For how long the attempt has waited until now."""
        return self._ended_s if self._since_s is None else self._ended_s + time.monotonic() - self._since_s

    @property
    def remaining_s(self) -> float:
        """The seconds that the attempt may still wait."""
        return max(0.0, min(self._most_s, MAX_WAIT_S)) - self.spent_s

    def begin(self) -> None:
        """The attempt waits from now on."""
        self._since_s = time.monotonic()

    def end(self) -> None:
        """The attempt waits no longer."""
        self._ended_s, self._since_s = self.spent_s, None

    def add(self, seconds: float) -> None:
        """Count the waiting of another request, on which this attempt depends."""
        self._ended_s += seconds

    def raise_if_exceeded(self) -> None:
        """Raise ShortageError if the attempt has waited for longer than it may."""
        if self.remaining_s < 0:
            raise ShortageError("CPU time")

    async def run_until(self, work: Awaitable[_T], at_s: float) -> _T:
        """Await `work`. Raises TimeoutError when the loop's clock reaches `at_s` plus the time that it has waited."""
        async with asyncio.timeout(None) as timeout:
            self._set_timer(timeout, at_s - self.spent_s, at_s)
            try:
                return await work
            finally:
                self._timer.cancel()

    def _set_timer(self, timeout: asyncio.Timeout, base_s: float, at_s: float) -> None:
        self._timer = asyncio.get_running_loop().call_at(at_s, self._on_timer, timeout, base_s, at_s)

    def _on_timer(self, timeout: asyncio.Timeout, base_s: float, set_for_s: float) -> None:
        now_s, at_s = asyncio.get_running_loop().time(), base_s + self.spent_s
        if self._since_s is not None:
            self._set_timer(timeout, base_s, max(at_s, now_s + _CHECK_AGAIN_S))
        elif at_s > max(now_s, set_for_s):
            self._set_timer(timeout, base_s, at_s)
        else:
            timeout.reschedule(now_s)
