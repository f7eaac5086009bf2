"""The database's clock, carried forward by this process's monotonic clock."""

import math
import time

from relay.database.connection.pool import Database, Transaction

#: The difference between the two clocks, in seconds, above which `relay check`, the log and an alert report it.
MAX_CLOCK_SKEW_S = 60.0
# A slower reply does not show exactly when the database read its clock. It is used only if nothing better is known.
_MAX_ROUND_TRIP_S = 2.0
# A larger change of this machine's time between two comparisons is a jump. NTP's gradual corrections are smaller.
_JUMP_S = 5.0


class DatabaseClock:
    """The time in signatures: the database's, so that all replicas agree whatever their own clocks say.

    Before the first comparison it is this machine's time.
    """

    def __init__(self) -> None:
        # The database's time and this machine's, when the monotonic clock read zero.
        self._epoch_at_zero_s = self._machine_at_zero_s = time.time() - time.monotonic()
        #: How many seconds this machine's clock is ahead of the database's; None before the first comparison.
        self.offset_s: float | None = None
        self._jumped_s = -math.inf

    def epoch_s(self) -> float:
        """Returns the database's time now, in seconds since the epoch."""
        return time.monotonic() + self._epoch_at_zero_s

    async def synchronize(self, source: Database | Transaction) -> None:
        """Reads the database's clock."""
        # This machine's time is read before the query, so that a jump during the query is noticed too.
        machine_s, sent_s = time.time(), time.monotonic()
        [(database_epoch_s,)] = await source.fetch("clock", {})
        received_s = time.monotonic()
        if self.has_jumped():
            self._jumped_s = received_s
        elif received_s - sent_s > _MAX_ROUND_TRIP_S and self.offset_s is not None:
            return
        self._epoch_at_zero_s = database_epoch_s - (sent_s + received_s) / 2
        self._machine_at_zero_s = machine_s - sent_s
        self.offset_s = self._machine_at_zero_s - self._epoch_at_zero_s

    def has_jumped(self) -> bool:
        """Whether this machine's time has jumped since the last comparison.

        Either it was set, or the machine was suspended and the monotonic clock stood still. Only the database can tell.
        """
        return abs(time.time() - time.monotonic() - self._machine_at_zero_s) > _JUMP_S

    def last_jump_s(self) -> float:
        """Returns the monotonic time at which a comparison last found a jump. An earlier time may be any time ago."""
        return self._jumped_s

    @property
    def is_skewed(self) -> bool:
        """Whether the two clocks differ by more than TOLERANCE_S."""
        return abs(self.offset_s or 0.0) > MAX_CLOCK_SKEW_S


async def measure_offset_s(database: Database) -> float:
    """Returns how many seconds this machine's clock is ahead of the database's."""
    clock = DatabaseClock()
    async with database.transaction() as transaction:
        await clock.synchronize(transaction)
    return clock.offset_s or 0.0
