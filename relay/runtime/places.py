"""Limits how many databases of one server a replica visits, and how many it keeps awake."""

import asyncio
import contextlib
import random
import time
from collections import deque
from collections.abc import AsyncIterator, Callable

from relay.config.sections import RETRIES_AT_ONCE, VISITS_AT_ONCE

# A database with work gives up its place only if the line has stood still for so long, and it has had this much time.
_STALLED_S = 1.0
_TURN_S = 5.0
# A holder that has not left after so long may be locked or silent, so the line no longer counts on its place.
_LEAVING_S = 5.0


class Places:
    """A semaphore with a second line for urgent holders. The lines alternate, so neither can starve the other.

    With `rng`, the ordinary line is served in rounds: all that wait when a round begins, in a random order.
    """

    def __init__(
        self, size: int, rng: random.Random | None = None, clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._clock = clock
        self._free = size
        self._rng = rng
        self._left_in_round = 0
        self._lines: dict[bool, deque[asyncio.Future[None]]] = {True: deque(), False: deque()}
        self._urgent_next = True
        # Since when each holder has its place, the earliest first. One that has agreed to leave is in `_leaving`.
        self._since_s: dict[str, float] = {}
        self._leaving: dict[str, float] = {}
        self._moved_s = 0.0

    @contextlib.asynccontextmanager
    async def taken(self, name: str, urgent: asyncio.Event) -> AsyncIterator[None]:
        """Waits for a place. The holder changes to the urgent line as soon as `urgent` is set."""
        await self._wait(urgent)
        self._since_s[name] = self._clock()
        try:
            yield
        finally:
            self._since_s.pop(name, None)
            self._leaving.pop(name, None)
            self._pass_on()

    @property
    def wanted(self) -> bool:
        """Whether more wait than are about to leave."""
        return self._waiting() > sum(self._clock() - since_s < _LEAVING_S for since_s in self._leaving.values())

    def is_over(self, name: str, *, respite_s: float = 0.0) -> bool:
        """Whether this holder must leave although it has work. For it, the line may stand still `respite_s` longer.

        The holders are asked one after another, the earliest first, since a troubled one may be unable to leave.
        """
        now_s = self._clock()
        if not self.wanted or now_s - self._since_s[name] < _TURN_S:
            return False
        earlier = list(self._since_s).index(name)
        return now_s - self._moved_s >= (1 + earlier) * _STALLED_S + respite_s

    def leave_soon(self, name: str) -> None:
        """Records that a holder is leaving, so that no second one leaves for the same waiter."""
        self._since_s.pop(name, None)
        self._leaving[name] = self._moved_s = self._clock()

    def _waiting(self) -> int:
        return sum(map(len, self._lines.values()))

    async def _wait(self, urgent: asyncio.Event) -> None:
        if self._free:
            self._free -= 1
            return
        if not self._waiting():
            self._moved_s = self._clock()
        turn = asyncio.get_running_loop().create_future()
        line = self._lines[urgent.is_set()]
        line.append(turn)
        hurried = asyncio.ensure_future(urgent.wait())
        try:
            await asyncio.wait([turn, hurried], return_when=asyncio.FIRST_COMPLETED)
            if not turn.done() and line is not self._lines[True]:
                line.remove(turn)
                line = self._lines[True]
                line.append(turn)
            await asyncio.wait([turn])
        except asyncio.CancelledError:
            if turn.done():
                self._pass_on()
            else:
                line.remove(turn)
            raise
        finally:
            hurried.cancel()

    def _pass_on(self) -> None:
        line = self._lines[self._urgent_next] or self._lines[not self._urgent_next]
        if not line:
            self._free += 1
            return
        self._urgent_next = line is self._lines[False]
        self._moved_s = self._clock()
        if line is self._lines[False] and self._rng is not None:
            if not self._left_in_round:
                self._rng.shuffle(line)
                self._left_in_round = len(line)
            self._left_in_round -= 1
        line.popleft().set_result(None)


class Server:
    """The places at one server. Databases whose last visit failed have their own, since each may time out."""

    def __init__(self, max_awake: int, rng: random.Random) -> None:
        self.visits = Places(VISITS_AT_ONCE)
        self.retries = Places(RETRIES_AT_ONCE)
        # Replicas find work in the same order. If they kept it, each database would wake in all of them at once.
        self.awake = Places(max_awake, rng)
