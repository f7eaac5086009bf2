"""Stores this replica's delivery counts in the database, so that charts cover all replicas and survive restarts."""

from collections.abc import Mapping
from itertools import zip_longest

from relay.cooperative import iter_batches
from relay.database.connection.pool import Transaction
from relay.database.statements import as_jsonb
from relay.model.discard import RULE_REASONS
from relay.model.endpoints import ALL_ENDPOINTS
from relay.telemetry.counters import Counters, JobCounters

# The counter columns of outbox.traffic, in the order in which `_flatten` lists them before the `durations` histogram.
_COUNTS = ("delivered", "failed", *RULE_REASONS)


class TrafficWriter:
    """Adds this replica's counters to outbox.traffic. All endpoints are aggregated under ALL_ENDPOINTS."""

    def __init__(self, counters: Counters) -> None:
        self._counters = counters
        self._written = counters.written_traffic

    async def write(self, transaction: Transaction, backlog: Mapping[str, Mapping[str, int]]) -> None:
        """Writes the counter increments since the last call, and each destination's `backlog`. Skips an empty write."""
        rows: dict[str, dict[str, object]] = {name: dict(waiting) for name, waiting in backlog.items()}
        changed: dict[str, list[int]] = {}
        by_name = {**self._counters.by_destination, ALL_ENDPOINTS: self._counters.endpoints}
        async for batch in iter_batches(by_name):
            counts = {name: _flatten(by_name[name]) for name in batch}
            for name, current in counts.items():
                if current != self._written.get(name) and any(current):
                    deltas = [
                        current - previous
                        for current, previous in zip_longest(current, self._written.get(name, ()), fillvalue=0)
                    ]
                    rows.setdefault(name, {}).update(
                        zip(_COUNTS, deltas, strict=False), durations=deltas[len(_COUNTS) :]
                    )
                    changed[name] = current
        if rows:
            records = [{"destination": name, **row} for name, row in rows.items()]
            await transaction.fetch("traffic_write", {"rows": as_jsonb(records)})
        self._written |= changed


def _flatten(counters: JobCounters) -> list[int]:
    discarded = (counters.discarded[reason] for reason in RULE_REASONS)
    return [counters.delivered, sum(counters.failed.values()), *discarded, *counters.attempt_s.counts]
