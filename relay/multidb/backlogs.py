"""Decides which database claims next for one destination, and wakes it. The rules are `ClaimOrder` and `Waitlist`."""

import asyncio
import time
from collections.abc import Callable, Mapping

from relay.multidb.claim_order import ClaimOrder
from relay.multidb.queue import SharedQueue
from relay.multidb.server_limits import Permits
from relay.multidb.waitlist import WAKE_TIMEOUT_S, Waitlist

# A database whose last claim took longer than this waits in the `slow` claim order, so that it delays no quick
# database.
FAST_CLAIM_S = 0.1
_SLOW_S = 0.5
# While the waitlist is not empty, it is checked when the destination's wait ends, but within these bounds.
_SOONEST_CALL_S, _LATEST_CALL_S = 0.25, 1.0


class DestinationBacklogs:
    """The databases that have more due jobs for one destination.

    `wake` makes a database that is awake claim. `call` does that for a database on the waitlist, and wakes it if it
    sleeps. `permits` has the limit on the awake databases at the server of each database that may sleep.
    """

    def __init__(
        self,
        queue: SharedQueue,
        permits: Mapping[str, Permits],
        *,
        wake: Callable[[str], None],
        wake_waiter: Callable[[str], None],
    ) -> None:
        self.queue = queue
        self._permits = permits
        self.waitlist = Waitlist(queue.flow)
        self.fast, self.slow = ClaimOrder(FAST_CLAIM_S), ClaimOrder(_SLOW_S)
        #: The databases without a backlog that have more due retries than may start.
        self.retries: dict[str, None] = {}
        self._wake = wake
        self._timer: asyncio.TimerHandle | None = None
        self._timer_s = 0.0
        self._call = wake_waiter
        self._call_timer: asyncio.TimerHandle | None = None

    def order_for(self, database: str) -> ClaimOrder | None:
        """The claim order in which a database waits or has its turn; None if it has no backlog."""
        return self.fast if database in self.fast else self.slow if database in self.slow else None

    def leave(self, database: str) -> None:
        """Removes a database from both claim orders, and from `retries`. It stays on the waitlist."""
        self.fast.leave(database)
        self.slow.leave(database)
        self.retries.pop(database, None)

    def publish(self) -> None:
        """Tells the queue whether any database has a backlog. If so, the queue asks for a claim when a slot is free."""
        self.queue.set_backlog(backlog=bool(self.fast or self.slow), retry_backlog=bool(self.retries))

    def is_barred(self, database: str, now_s: float) -> bool:
        """Whether a database may not claim, since this destination would then hold all permits of its server.

        An open request keeps its database awake, and may hang. So the last permit to be awake is kept for other
        destinations, unless this destination has answered lately and has called the database from its waitlist.
        """
        if not self._needs_last_permit(database):
            return False
        return not (
            self.waitlist.is_expected(database, now_s) and self.queue.flow.processed_recently(now_s, WAKE_TIMEOUT_S)
        )

    def _needs_last_permit(self, database: str) -> bool:
        if (permits := self._permits.get(database)) is None:
            return False
        most = max(1, permits.size - 1)
        if self.queue.flow.in_flight + len(self.queue.waiting) < most:
            return False
        sending = self.queue.databases
        return database not in sending and sum(self._permits.get(each) is permits for each in sending) >= most

    def would_block(self, database: str, now_s: float, *, retry: bool) -> bool:
        """Whether this destination cannot take a database's job soon, so that the database should not stay awake."""
        return (
            self.queue.would_block(now_s, retry=retry)
            or self.waitlist.has_probe_for_other(database, now_s, retry=retry)
            or self.is_barred(database, now_s)
        )

    def wake_waitlisted(self) -> None:
        """Wakes the databases on the waitlist whose turn has come, and repeats that until the waitlist is empty."""
        now_s = time.monotonic()
        if not self.queue.allocation.is_waiting:
            has_rivals = bool(self.fast.waiting(now_s) or self.slow.waiting(now_s) or self.retries)
            answers = self.queue.flow.processed_recently(now_s, WAKE_TIMEOUT_S)
            for database in self.waitlist.select_to_wake(
                now_s, has_competitors=has_rivals, may_send=lambda each: answers or not self._needs_last_permit(each)
            ):
                self._call(database)
        self.schedule_wake()

    def schedule_wake(self) -> None:
        """Sets a timer for `call`, unless one is set or the waitlist is empty."""
        if self.waitlist.databases and self._call_timer is None:
            flow = self.queue.flow
            wait_s = 0.0 if flow.is_sifting else flow.wait_s(time.monotonic())
            wait_s = _LATEST_CALL_S if self.queue.allocation.is_waiting else wait_s
            wait_s = min(max(wait_s, _SOONEST_CALL_S), _LATEST_CALL_S)
            self._call_timer = asyncio.get_running_loop().call_later(wait_s, self._on_call_timer)

    def close(self) -> None:
        """Cancels the timer for `call`, because the destination was removed."""
        if self._call_timer is not None:
            self._call_timer.cancel()

    def _on_call_timer(self) -> None:
        self._call_timer = None
        self.wake_waitlisted()

    def grant_turns(self, requester: str | None = None) -> None:
        """Gives a turn to the first database of each claim order, and wakes it unless it is the one `asking`."""
        now_s = time.monotonic()
        for order in (self.fast, self.slow):
            if (database := order.next_turn(now_s)) is not None and database != requester:
                self._wake(database)
        lapses_s = [order.turn_expires_s for order in (self.fast, self.slow) if order]
        if lapses_s and (self._timer is None or min(lapses_s) < self._timer_s):
            self._set_timer(min(lapses_s), now_s)

    def grant_retry_turn(self) -> None:
        """Makes the database claim whose retries have waited longest, if a retry may start."""
        if self.retries and self.queue.has_retry_capacity(time.monotonic()):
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
            self.grant_turns()
        else:
            self.publish()
