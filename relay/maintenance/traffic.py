"""Writes to the database what this replica delivered, so that charts cover all replicas and survive a restart."""

from collections.abc import Mapping
from itertools import zip_longest

from relay.cooperative import iter_batches
from relay.database.connection.pool import Transaction
from relay.database.statements import as_jsonb
from relay.model.discard import RULE_REASONS
from relay.model.endpoints import ALL_ENDPOINTS
from relay.telemetry.counters import Counters, JobCounters

# The columns before `durations`.
_COUNTS = ("delivered", "failed", *RULE_REASONS)


class TrafficWriter:
    """Adds the counts of `tally` to outbox.traffic. All endpoints share the rows of ALL_ENDPOINTS."""

    def __init__(self, tally: Counters) -> None:
        self._tally = tally
        self._written = tally.written_traffic

    async def write(self, transaction: Transaction, backlog: Mapping[str, Mapping[str, int]]) -> None:
        """Adds the counts since the last call, and the `backlog` of each destination. Writes nothing if all are 0."""
        rows: dict[str, dict[str, object]] = {name: dict(waiting) for name, waiting in backlog.items()}
        changed: dict[str, list[int]] = {}
        of = {**self._tally.by_destination, ALL_ENDPOINTS: self._tally.endpoints}
        async for some in iter_batches(of):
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


def _counted(each: JobCounters) -> list[int]:
    discarded = (each.discarded[reason] for reason in RULE_REASONS)
    return [each.delivered, sum(each.failed.values()), *discarded, *each.attempt_s.counts]
