"""Shares the event loop between deliveries and TLS handshakes, each of which takes the CPU time of 10 to 50 deliveries.

A turn of the loop admits one new connection, and computes one step of one handshake. New connections are admitted no
faster than their steps are computed, so most of them wait before they have a socket, where no receiver's timeout runs.
"""

import asyncio
import time
from collections.abc import Callable
from typing import Any, TypeVar

from relay.errors import ShortageError, UnsentError
from relay.http.resources.cpu_wait import Wait
from relay.http.tls.handshake_pace import HandshakePace
from relay.http.tls.round_robin import Turns
from relay.http.tls.sessions import Sessions

_T = TypeVar("_T")

Step = Callable[[], None]

# uvloop's timers have whole milliseconds, so a shorter one would keep the event loop spinning.
_SHORTEST_TIMER_S = 0.001


class Handshakes:
    """The lines of a sender's new connections and of their steps, and at most `sessions` sessions.

    Other threads may read the counts.
    """

    def __init__(self, sessions: int) -> None:
        self.sessions = Sessions(sessions)
        #: The completed handshakes since the start.
        self.full = self.resumed = 0
        self._places: Turns[asyncio.Future[Any]] = Turns()
        self._steps: Turns[Step] = Turns()
        self._pace = HandshakePace()
        self._served_this_turn = False
        self._timer: asyncio.TimerHandle | None = None
        self._stopping = False

    @property
    def waiting(self) -> int:
        """How many requests wait for their turn to open a connection."""
        return len(self._places)

    async def admission(self, place: asyncio.Future[_T | None], wait: Wait) -> _T | None:
        """Wait for permission to open a connection, and return None.

        If the caller sets a result on `place` first, such as a connection that has become idle, return that.

        Raises ShortageError if the attempt may wait no longer, and UnsentError if the replica stops.
        """
        self._places.add(wait.owner, place, wait.due_s)
        self._serve(others_s=0.0)
        if place.done():
            return place.result()
        over = asyncio.get_running_loop().call_later(wait.left_s, _fail, place, ShortageError("CPU time"))
        wait.begin()
        try:
            if self._stopping:
                raise UnsentError
            return await place
        finally:
            wait.end()
            over.cancel()
            self._places.discard(wait.owner, place)

    def run(self, owner: str, step: Step) -> None:
        """Call `step`, which must not raise, now or when it is the owner's turn."""
        self._steps.add(owner, step)
        self._serve(others_s=0.0)

    def cancel(self, owner: str, step: Step) -> None:
        """Take a step out of the line, if it is in it."""
        self._steps.discard(owner, step)

    def completed(self, took_s: float, *, resumed: bool) -> None:
        """Count a handshake whose steps took `took_s` seconds."""
        self.resumed += resumed
        self.full += not resumed
        self._pace.record(took_s)

    def stop(self) -> None:
        """End the requests that wait for their turn to open a connection, now or later."""
        self._stopping = True
        while self._places:
            _fail(self._places.pop(), UnsentError())

    def _serve(self, others_s: float) -> None:
        """Take this turn's share of both lines. Other work has kept them waiting for `others_s` seconds."""
        if self._served_this_turn:
            return
        now_s, share = time.monotonic(), self._pace.share(others_s)
        admitted = self._admit(min(share, self._pace.admissible(now_s, len(self._steps))), now_s)
        if admitted or self._steps:
            self._served_this_turn = True
            for _ in range(share):
                if self._steps:
                    self._steps.pop()()
            asyncio.get_running_loop().call_soon(self._on_next_turn, time.monotonic())
        elif self._places and self._timer is None:
            wait_s = max(_SHORTEST_TIMER_S, self._pace.wait_s(now_s))
            self._timer = asyncio.get_running_loop().call_later(wait_s, self._on_timer)

    def _admit(self, most: int, now_s: float) -> int:
        admitted = 0
        while self._places and admitted < most:
            if not (place := self._places.pop()).done():
                place.set_result(None)
                self._pace.admit(now_s)
                admitted += 1
        return admitted

    def _on_next_turn(self, since_s: float) -> None:
        self._served_this_turn = False
        if self._places or self._steps:
            self._serve(time.monotonic() - since_s)

    def _on_timer(self) -> None:
        self._timer = None
        self._serve(others_s=0.0)


def _fail(place: asyncio.Future[Any], error: Exception) -> None:
    if not place.done():
        place.set_exception(error)
