"""Collects the metrics of databases that join and leave, so that no counter ever falls."""

import math
from collections.abc import Callable, Iterator, Mapping

from relay.model.multidb import SleepState
from relay.telemetry.counters import Buckets
from relay.telemetry.instruments import HISTOGRAMS, INSTRUMENTS, HistogramInstrument, Instrument
from relay.telemetry.sources import OutboxSources

# Neither a destination nor a database can have this name.
OTHERS_LABEL = "(others)"
# Each database has series for each destination. With more destinations than this, fewer databases get a label.
_FEW_DESTINATIONS = 10

_Labels = tuple[str, ...]


def max_labeled_databases(setting: int, destinations: int) -> int:
    """How many databases have a label of their own, if this many destinations have one."""
    return setting * _FEW_DESTINATIONS // max(_FEW_DESTINATIONS, destinations)


class DatabaseMetrics:
    """The values of `outboxes`, of which `most` have a label of their own. Only one thread at a time may read them.

    A database keeps its first label until it leaves, since a move would make the counters of `(others)` jump or fall.
    """

    def __init__(
        self,
        outboxes: Callable[[], Mapping[str, OutboxSources | None]],
        rests: Callable[[], Mapping[str, SleepState]],
        most: int,
    ) -> None:
        self._outboxes = outboxes
        self._rests = rests
        self._most = most
        self._seen: Mapping[str, OutboxSources | None] = {}
        self._labels: dict[str, str] = {}
        # What was counted in outboxes that have ended: by the label `database` and the counter, and by the histogram.
        self._counted: dict[str, dict[str, dict[_Labels, float]]] = {}
        self._observed: dict[str, dict[_Labels, Buckets]] = {each.name: {} for each in HISTOGRAMS}

    def values(self, each: Instrument) -> Iterator[tuple[_Labels, float]]:
        """Yields the values of a counter or a gauge. Those with the same labels are yet to be combined."""
        if each.sleep_value is not None:
            rests = self._rests()
            yield from (
                ((self._labels[name],), each.sleep_value(rests[name])) for name in self._current() if name in rests
            )
        if each.outbox_values is None:
            return
        for database, outbox in self._served(awake_only=each.awake_only):
            of = each.others_values if each.others_values and database == OTHERS_LABEL else each.outbox_values
            yield from (((database, *labels), value) for labels, value in of(outbox))
        for database, counters in self._counted.items():
            yield from (((database, *labels), value) for labels, value in counters.get(each.name, {}).items())

    def histograms(self, each: HistogramInstrument) -> Iterator[tuple[_Labels, Buckets]]:
        """Yields the values of a histogram. Those with the same labels are yet to be combined."""
        for _, outbox in self._served():
            yield from each.values(outbox.counters)
        yield from self._observed[each.name].items()

    def _served(self, *, awake_only: bool = False) -> list[tuple[str, OutboxSources]]:
        """Returns the label and the sources of each database that is served."""
        left_out = {name for name, rest in self._rests().items() if rest.asleep} if awake_only else ()
        return [
            (self._labels[name], outbox)
            for name, outbox in self._current().items()
            if outbox is not None and name not in left_out
        ]

    def _current(self) -> Mapping[str, OutboxSources | None]:
        """Returns the sources of all databases, after giving each new database a label."""
        current = self._outboxes()
        if current != self._seen:
            self._follow(current)
        return current

    def _follow(self, current: Mapping[str, OutboxSources | None]) -> None:
        for name, outbox in self._seen.items():
            if outbox is not None and outbox is not current.get(name):
                self._keep(self._labels[name], outbox)
            if name not in current:
                del self._labels[name]
                self._counted.pop(name, None)
        free = self._most - sum(label != OTHERS_LABEL for label in self._labels.values())
        for name in current:
            if name not in self._labels:
                self._labels[name] = name if free > 0 or not name else OTHERS_LABEL
                free -= 1
        self._seen = dict(current)

    def _keep(self, database: str, ended: OutboxSources) -> None:
        for counter in INSTRUMENTS:
            if counter.kind == "counter" and counter.outbox_values is not None:
                counted = self._counted.setdefault(database, {}).setdefault(counter.name, {})
                for labels, value in counter.outbox_values(ended):
                    counted[labels] = counted.get(labels, 0) + value
        for histogram in HISTOGRAMS:
            observed = self._observed[histogram.name]
            for labels, buckets in histogram.values(ended.counters):
                total = observed[labels] = Buckets.merge([buckets, observed.get(labels, Buckets(buckets.bounds))])
                # If rounding lowered the sum by its last digit, Prometheus would take that for a restart.
                total.sum = total.sum and math.nextafter(total.sum, math.inf)
