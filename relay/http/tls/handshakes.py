"""Shares the event loop between deliveries and TLS handshakes, each of which takes the CPU time of 10 to 50 deliveries.

An iteration of the loop usually admits one new connection, and computes one step of one handshake. New connections are
admitted no faster than their steps are computed, so most of them wait before they have a socket, where no receiver's
timeout runs.
"""

import asyncio
import time
from collections.abc import Callable
from typing import Any, TypeVar

from relay.errors import ShortageError, UnsentError
from relay.http.resources.cpu_wait import CpuWait
from relay.http.tls.handshake_rate import HandshakeRateLimiter
from relay.http.tls.round_robin import RoundRobinQueue
from relay.http.tls.sessions import SessionCache

_T = TypeVar("_T")

Step = Callable[[], None]

# uvloop's timers have whole milliseconds, so a shorter one would keep the event loop spinning.
_SHORTEST_TIMER_S = 0.001


class HandshakeScheduler:
    """A sender's two wait queues: requests that want to open a connection, and handshake steps that want to run.

    In both, the owners (destinations or tenants) take turns. It also keeps at most `sessions` TLS sessions. Other
    threads may read the counts.
    """

    def __init__(self, sessions: int) -> None:
        self.sessions = SessionCache(sessions)
        #: The completed handshakes since the start.
        self.full = self.resumed = 0
        self._waiters: RoundRobinQueue[asyncio.Future[Any]] = RoundRobinQueue()
        self._steps: RoundRobinQueue[Step] = RoundRobinQueue()
        self._pace = HandshakeRateLimiter()
        self._served_this_iteration = False
        self._timer: asyncio.TimerHandle | None = None
        self._stopping = False

    @property
    def waiting(self) -> int:
        """How many requests wait for their turn to open a connection."""
        return len(self._waiters)

    async def wait_for_admission(self, waiter: asyncio.Future[_T | None], wait: CpuWait) -> _T | None:
        """Wait for permission to open a connection, and return None.

        If the caller sets a result on `waiter` first, such as a connection that has become idle, return that.

        Raises ShortageError if the attempt may wait no longer, and UnsentError if the replica stops.
        """
        self._waiters.add(wait.owner, waiter, wait.due_s)
        self._serve(others_s=0.0)
        if waiter.done():
            return waiter.result()
        over = asyncio.get_running_loop().call_later(wait.remaining_s, _fail, waiter, ShortageError("CPU time"))
        wait.begin()
        try:
            if self._stopping:
                raise UnsentError
            return await waiter
        finally:
            wait.end()
            over.cancel()
            self._waiters.discard(wait.owner, waiter)

    def run(self, owner: str, step: Step) -> None:
        """Call `step`, which must not raise, now or when it is the owner's turn."""
        self._steps.add(owner, step)
        self._serve(others_s=0.0)

    def cancel(self, owner: str, step: Step) -> None:
        """Remove a step from the queue, if it still waits there."""
        self._steps.discard(owner, step)

    def record_completed(self, took_s: float, *, resumed: bool) -> None:
        """Count a handshake whose steps took `took_s` seconds."""
        self.resumed += resumed
        self.full += not resumed
        self._pace.record(took_s)

    def stop(self) -> None:
        """End the requests that wait for their turn to open a connection, now or later."""
        self._stopping = True
        while self._waiters:
            _fail(self._waiters.pop(), UnsentError())

    def _serve(self, others_s: float) -> None:
        """Admit the new connections, and run the handshake steps, that this iteration of the event loop allows.

        Other work has kept them waiting for `others_s` seconds.
        """
        if self._served_this_iteration:
            return
        now_s, share = time.monotonic(), self._pace.iteration_quota(others_s)
        admitted = self._admit(min(share, self._pace.admissible(now_s, len(self._steps))), now_s)
        if admitted or self._steps:
            self._served_this_iteration = True
            for _ in range(share):
                if self._steps:
                    self._steps.pop()()
            asyncio.get_running_loop().call_soon(self._on_next_iteration, time.monotonic())
        elif self._waiters and self._timer is None:
            wait_s = max(_SHORTEST_TIMER_S, self._pace.wait_s(now_s))
            self._timer = asyncio.get_running_loop().call_later(wait_s, self._on_timer)

    def _admit(self, most: int, now_s: float) -> int:
        admitted = 0
        while self._waiters and admitted < most:
            if not (waiter := self._waiters.pop()).done():
                waiter.set_result(None)
                self._pace.admit(now_s)
                admitted += 1
        return admitted

    def _on_next_iteration(self, since_s: float) -> None:
        self._served_this_iteration = False
        if self._waiters or self._steps:
            self._serve(time.monotonic() - since_s)

    def _on_timer(self) -> None:
        self._timer = None
        self._serve(others_s=0.0)


def _fail(waiter: asyncio.Future[Any], error: Exception) -> None:
    if not waiter.done():
        waiter.set_exception(error)
