"""Decides which database claims jobs next for one destination, using `ClaimOrder` and `Waitlist`, and wakes it."""

import asyncio
import time
from collections.abc import Callable, Mapping

from relay.multidb.claim_order import ClaimOrder
from relay.multidb.queue import SharedQueue
from relay.multidb.server_limits import Permits
from relay.multidb.waitlist import WAKE_TIMEOUT_S, Waitlist

# A database whose last claim took longer than this waits in the `slow` queue, so that it cannot delay fast databases.
FAST_CLAIM_S = 0.1
_SLOW_S = 0.5
# Bounds on how often to check whether a database that is waiting for this destination can be woken. Within these
# bounds, the check runs when flow control next allows a request.
_MIN_WAKE_DELAY_S, _MAX_WAKE_DELAY_S = 0.25, 1.0


class DestinationBacklogs:
    """The databases that have unclaimed due jobs for one destination.

    `wake` makes an awake database claim jobs. `wake_waiter` does the same for a waitlisted database, and also
    reconnects to it if it is asleep. `permits` maps each database that may sleep to the semaphore that limits how many
    databases of its server are awake.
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
        #: The databases whose only unclaimed due jobs are retries that wait for retry capacity (an ordered set).
        self.retries: dict[str, None] = {}
        self._wake = wake
        self._turn_timer: asyncio.TimerHandle | None = None
        self._turn_timer_s = 0.0
        self._wake_waiter = wake_waiter
        self._waitlist_timer: asyncio.TimerHandle | None = None

    def order_for(self, database: str) -> ClaimOrder | None:
        """Returns the queue (`fast` or `slow`) in which the database waits to claim, or None if it has no backlog."""
        return self.fast if database in self.fast else self.slow if database in self.slow else None

    def leave(self, database: str) -> None:
        """Removes a database from the `fast`, `slow` and `retries` queues, but not from `waitlist`."""
        self.fast.leave(database)
        self.slow.leave(database)
        self.retries.pop(database, None)

    def publish(self) -> None:
        """Tells the destination queue whether any database has a backlog, so that a free slot triggers a claim."""
        self.queue.set_backlog(backlog=bool(self.fast or self.slow), retry_backlog=bool(self.retries))

    def is_barred(self, database: str, now_s: float) -> bool:
        """Whether the database must not claim, so that one destination cannot tie up all of a server's awake databases.

        Only a limited number of databases per server may be awake, and a hanging request keeps its database awake. The
        last place is therefore reserved for other destinations. The exception is a database that this destination has
        just woken, provided that the destination has responded recently.
        """
        if not self._needs_last_permit(database):
            return False
        return not (
            self.waitlist.is_expected(database, now_s) and self.queue.flow.processed_recently(now_s, WAKE_TIMEOUT_S)
        )

    def _needs_last_permit(self, database: str) -> bool:
        if (permits := self._permits.get(database)) is None:
            return False
        limit = max(1, permits.size - 1)
        if self.queue.flow.in_flight + len(self.queue.waiting) < limit:
            return False
        sending = self.queue.databases
        return database not in sending and sum(self._permits.get(name) is permits for name in sending) >= limit

    def would_block(self, database: str, now_s: float, *, retry: bool) -> bool:
        """Whether the destination cannot send the database's jobs soon, so they need not keep the database awake."""
        return (
            self.queue.would_block(now_s, retry=retry)
            or self.waitlist.has_probe_for_other(database, now_s, retry=retry)
            or self.is_barred(database, now_s)
        )

    def wake_waitlisted(self) -> None:
        """Wakes as many waiting databases as the destination has capacity for, and schedules the next check."""
        now_s = time.monotonic()
        if not self.queue.allocation.is_waiting:
            has_competitors = bool(self.fast.waiting(now_s) or self.slow.waiting(now_s) or self.retries)
            is_responding = self.queue.flow.processed_recently(now_s, WAKE_TIMEOUT_S)
            for database in self.waitlist.select_to_wake(
                now_s,
                has_competitors=has_competitors,
                may_send=lambda name: is_responding or not self._needs_last_permit(name),
            ):
                self._wake_waiter(database)
        self.schedule_wake()

    def schedule_wake(self) -> None:
        """Sets a timer for `wake_waitlisted`, unless one is already set or the waitlist is empty."""
        if self.waitlist.databases and self._waitlist_timer is None:
            flow = self.queue.flow
            wait_s = 0.0 if flow.is_sifting else flow.wait_s(time.monotonic())
            wait_s = _MAX_WAKE_DELAY_S if self.queue.allocation.is_waiting else wait_s
            wait_s = min(max(wait_s, _MIN_WAKE_DELAY_S), _MAX_WAKE_DELAY_S)
            self._waitlist_timer = asyncio.get_running_loop().call_later(wait_s, self._on_waitlist_timer)

    def close(self) -> None:
        """Cancels the waitlist timer. Called when the destination is removed."""
        if self._waitlist_timer is not None:
            self._waitlist_timer.cancel()

    def _on_waitlist_timer(self) -> None:
        self._waitlist_timer = None
        self.wake_waitlisted()

    def grant_turns(self, requester: str | None = None) -> None:
        """Lets the first database in each queue (`fast` and `slow`) claim, and wakes it unless it is `requester`."""
        now_s = time.monotonic()
        for order in (self.fast, self.slow):
            if (database := order.next_turn(now_s)) is not None and database != requester:
                self._wake(database)
        expiries_s = [order.turn_expires_s for order in (self.fast, self.slow) if order]
        if expiries_s and (self._turn_timer is None or min(expiries_s) < self._turn_timer_s):
            self._set_turn_timer(min(expiries_s), now_s)

    def grant_retry_turn(self) -> None:
        """If a retry can start, triggers a claim in the database that has waited longest in `retries`."""
        if self.retries and self.queue.has_retry_capacity(time.monotonic()):
            database = next(iter(self.retries))
            del self.retries[database]
            self._wake(database)

    def _set_turn_timer(self, at_s: float, now_s: float) -> None:
        if self._turn_timer is not None:
            self._turn_timer.cancel()
        # Add 2 ms, because the event loop's timers may fire a millisecond early.
        self._turn_timer, self._turn_timer_s = (
            asyncio.get_running_loop().call_later(at_s - now_s + 0.002, self._on_turn_expired),
            at_s,
        )

    def _on_turn_expired(self) -> None:
        self._turn_timer = None
        if self.queue.wants_claim(time.monotonic()):
            self.grant_turns()
        else:
            self.publish()
