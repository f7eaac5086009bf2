"""The scout's poll while vacuum is held back: it reads each range of the due index from a mark on."""

import math
import time
from collections.abc import Collection, Sequence

from relay.database.connection.pool import Database
from relay.engine.vacuum import marks
from relay.engine.vacuum.positions import DEAD_ROWS, FullPasses, moved, start
from relay.model.claim import FirstDue
from relay.model.marks import FirstPending, Mark

# A poll from marks makes eight index steps for each destination. They cost about as much as so many dead rows.
_DEAD_ROWS_OF_EACH = 200
# A transaction takes its time shortly before others can see that it is open.
_MARGIN_S = 0.25


class Fronts:
    """Remembers the first pending row of each range of the `served` destinations, and where new rows can appear."""

    def __init__(self, database: Database, served: Collection[str]) -> None:
        self._database = database
        self._served = served
        self._full_passes = FullPasses()
        self._mark: Mark | None = None
        self._polled: frozenset[str] = frozenset()
        self._found: Sequence[FirstPending] = ()

    def pays(self, dead_rows: float) -> bool:
        """Whether a poll from marks costs less than an ordinary poll, which reads past this many dead rows."""
        return dead_rows >= max(DEAD_ROWS, _DEAD_ROWS_OF_EACH * len(self._served))

    async def first_due(self) -> tuple[list[FirstDue], float]:
        """Returns the ranges with due rows, and the seconds until the next job becomes due; see `Store.first_due`."""
        served, began_s = frozenset(self._served), time.monotonic()
        async with self._database.transaction() as transaction:
            look = await marks.look(transaction)
            since_s = start(self._mark, look)
            if since_s is None or not served <= self._polled or self._full_passes.is_due(began_s):
                try:
                    found = await marks.first_pending(transaction, sorted(served), None, ())
                finally:
                    self._full_passes.record(time.monotonic(), took_s=time.monotonic() - began_s)
            else:
                earlier = [each.row for each in self._found if each.row.destination in served]
                found = await marks.first_pending(transaction, sorted(served), since_s - _MARGIN_S, earlier)
        self._mark, self._polled, self._found = moved(self._mark, look, look.at_s), served, found
        sending = [each for each in found if not each.paused]
        next_due_s = min((each.due_in_s for each in sending if each.due_in_s > 0), default=math.inf)
        return [each.row for each in sending if each.due_in_s <= 0], next_due_s
