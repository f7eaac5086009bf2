"""Applies the rule of turns to the databases that wait to claim for one destination."""

import asyncio
import time
from collections.abc import Callable

from relay.pipeline.queue import DestinationQueue
from relay.rules.rota import Rota

# A database whose last claim took longer than this waits in a second line, so that its turns delay no quick one.
QUICK_S = 0.1
_SLOW_S = 0.5


class Backlogs:
    """The databases that have more due jobs for one destination. `wake` asks one of them for a claim."""

    def __init__(self, queue: DestinationQueue, wake: Callable[[str], None]) -> None:
        self.queue = queue
        self.quick, self.slow = Rota(QUICK_S), Rota(_SLOW_S)
        #: The quiet databases that have more due retries than may start.
        self.retries: dict[str, None] = {}
        self._wake = wake
        self._timer: asyncio.TimerHandle | None = None
        self._timer_s = 0.0

    def rota_of(self, database: str) -> Rota | None:
        """The line in which a database waits or has its turn; None if it is quiet."""
        return self.quick if database in self.quick else self.slow if database in self.slow else None

    def leave(self, database: str) -> None:
        """Takes a database out of all lines."""
        self.quick.leave(database)
        self.slow.leave(database)
        self.retries.pop(database, None)

    def publish(self) -> None:
        """Makes the queue ask for a claim when a slot is free."""
        self.queue.expect(backlog=bool(self.quick or self.slow), retry_backlog=bool(self.retries))

    def invite(self, asking: str | None = None) -> None:
        """Gives a turn to the first database of each line. One that is `asking` for its turn need not be woken."""
        now_s = time.monotonic()
        for rota in (self.quick, self.slow):
            if (database := rota.next_turn(now_s)) is not None and database != asking:
                self._wake(database)
        lapses_s = [rota.lapses_s for rota in (self.quick, self.slow) if rota]
        if lapses_s and (self._timer is None or min(lapses_s) < self._timer_s):
            self._set_timer(min(lapses_s), now_s)

    def invite_retries(self) -> None:
        """Asks the database whose retries have waited longest for a claim, if one may start."""
        if self.retries and self.queue.has_room_for_retries(time.monotonic()):
            database = next(iter(self.retries))
            del self.retries[database]
            self._wake(database)

    def _set_timer(self, at_s: float, now_s: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        # The event loop's timers may be a millisecond early.
        self._timer, self._timer_s = asyncio.get_running_loop().call_later(at_s - now_s + 0.002, self._on_lapse), at_s

    def _on_lapse(self) -> None:
        self._timer = None
        if self.queue.wants_claim(time.monotonic()):
            self.invite()
        else:
            self.publish()
