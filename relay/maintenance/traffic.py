"""Writes to the database what this replica delivered, so that charts cover all replicas and survive a restart."""

from collections.abc import Mapping
from itertools import zip_longest

from relay.database.connection.pool import Transaction
from relay.database.statements import as_jsonb
from relay.model.discard import DISCARD_REASONS
from relay.model.endpoints import ALL_ENDPOINTS
from relay.slices import slices
from relay.telemetry.tally import Counts, Tally

# The columns before `durations`.
_COUNTS = ("delivered", "failed", *DISCARD_REASONS)


class TrafficWriter:
    """Adds the counts of `tally` to outbox.traffic. All endpoints share the rows of ALL_ENDPOINTS."""

    def __init__(self, tally: Tally) -> None:
        self._tally = tally
        self._written = tally.written

    async def write(self, transaction: Transaction, backlog: Mapping[str, Mapping[str, int]]) -> None:
        """Adds the counts since the last call, and the `backlog` of each destination. Writes nothing if all are 0."""
        rows: dict[str, dict[str, object]] = {name: dict(waiting) for name, waiting in backlog.items()}
        changed: dict[str, list[int]] = {}
        of = {**self._tally.of, ALL_ENDPOINTS: self._tally.endpoints}
        async for some in slices(of):
            counts = {name: _counted(of[name]) for name in some}
            for name, now in counts.items():
                if now != self._written.get(name) and any(now):
                    new = [now - then for now, then in zip_longest(now, self._written.get(name, ()), fillvalue=0)]
                    rows.setdefault(name, {}).update(zip(_COUNTS, new, strict=False), durations=new[len(_COUNTS) :])
                    changed[name] = now
        if rows:
            listed = [{"destination": name, **row} for name, row in rows.items()]
            await transaction.fetch("traffic_write", {"rows": as_jsonb(listed)})
        self._written |= changed


def _counted(each: Counts) -> list[int]:
    discarded = (each.discarded[reason] for reason in DISCARD_REASONS)
    return [each.delivered, sum(each.failed.values()), *discarded, *each.attempt_s.counts]
