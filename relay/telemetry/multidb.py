"""Collects per-database metrics, and keeps counters monotonic as databases are added, restarted and removed."""

import math
from collections.abc import Callable, Iterator, Mapping

from relay.model.multidb import SleepState
from relay.telemetry.counters import Buckets
from relay.telemetry.instruments import HISTOGRAMS, INSTRUMENTS, HistogramInstrument, Instrument
from relay.telemetry.sources import OutboxSources

# The label value for destinations or databases beyond the cardinality limit. It cannot collide with a real name.
OTHERS_LABEL = "(others)"
# With more destinations than this, fewer databases get their own label, because the number of time series is the number
# of databases times the number of destinations.
_BASELINE_DESTINATIONS = 10

_Labels = tuple[str, ...]


def max_labeled_databases(setting: int, destinations: int) -> int:
    """Returns how many databases get their own label: `setting`, scaled down if there are many `destinations`."""
    return setting * _BASELINE_DESTINATIONS // max(_BASELINE_DESTINATIONS, destinations)


class DatabaseMetrics:
    """Reads the metrics of all databases. Not thread-safe.

    Up to `max_labeled` databases get their own label, and the rest share the label `(others)`. A database keeps its
    label until it is removed, because relabeling would make the counters of `(others)` jump or decrease.
    """

    def __init__(
        self,
        outboxes: Callable[[], Mapping[str, OutboxSources | None]],
        sleep_states: Callable[[], Mapping[str, SleepState]],
        max_labeled: int,
    ) -> None:
        self._outboxes = outboxes
        self._sleep_states = sleep_states
        self._max_labeled = max_labeled
        self._seen: Mapping[str, OutboxSources | None] = {}
        self._labels: dict[str, str] = {}
        # Final values from databases that were stopped or restarted, which keep the totals from decreasing. Counters
        # are keyed by database label and metric name, and histograms by metric name.
        self._retired_counters: dict[str, dict[str, dict[_Labels, float]]] = {}
        self._retired_histograms: dict[str, dict[_Labels, Buckets]] = {instrument.name: {} for instrument in HISTOGRAMS}

    def values(self, instrument: Instrument) -> Iterator[tuple[_Labels, float]]:
        """Yields the (labels, value) pairs of a counter or a gauge. The caller must combine pairs with equal labels."""
        if instrument.sleep_value is not None:
            sleep_states = self._sleep_states()
            yield from (
                ((self._labels[name],), instrument.sleep_value(sleep_states[name]))
                for name in self._current()
                if name in sleep_states
            )
        if instrument.outbox_values is None:
            return
        for database, outbox in self._served(awake_only=instrument.awake_only):
            read = (
                instrument.aggregated_values
                if instrument.aggregated_values and database == OTHERS_LABEL
                else instrument.outbox_values
            )
            yield from (((database, *labels), value) for labels, value in read(outbox))
        for database, counters in self._retired_counters.items():
            yield from (((database, *labels), value) for labels, value in counters.get(instrument.name, {}).items())

    def histograms(self, instrument: HistogramInstrument) -> Iterator[tuple[_Labels, Buckets]]:
        """Yields the (labels, buckets) pairs of a histogram. The caller must merge pairs with equal labels."""
        for _, outbox in self._served():
            yield from instrument.values(outbox.counters)
        yield from self._retired_histograms[instrument.name].items()

    def _served(self, *, awake_only: bool = False) -> list[tuple[str, OutboxSources]]:
        """Returns the label and the metric sources of each database that this replica currently serves."""
        excluded = {name for name, state in self._sleep_states().items() if state.asleep} if awake_only else ()
        return [
            (self._labels[name], outbox)
            for name, outbox in self._current().items()
            if outbox is not None and name not in excluded
        ]

    def _current(self) -> Mapping[str, OutboxSources | None]:
        """Returns the sources of all databases, after giving each new database a label."""
        current = self._outboxes()
        if current != self._seen:
            self._apply_changes(current)
        return current

    def _apply_changes(self, current: Mapping[str, OutboxSources | None]) -> None:
        for name, outbox in self._seen.items():
            if outbox is not None and outbox is not current.get(name):
                self._retain_totals(self._labels[name], outbox)
            if name not in current:
                del self._labels[name]
                self._retired_counters.pop(name, None)
        free = self._max_labeled - sum(label != OTHERS_LABEL for label in self._labels.values())
        for name in current:
            if name not in self._labels:
                self._labels[name] = name if free > 0 or not name else OTHERS_LABEL
                free -= 1
        self._seen = dict(current)

    def _retain_totals(self, database: str, stopped: OutboxSources) -> None:
        for counter in INSTRUMENTS:
            if counter.kind == "counter" and counter.outbox_values is not None:
                totals = self._retired_counters.setdefault(database, {}).setdefault(counter.name, {})
                for labels, value in counter.outbox_values(stopped):
                    totals[labels] = totals.get(labels, 0) + value
        for histogram in HISTOGRAMS:
            retired = self._retired_histograms[histogram.name]
            for labels, buckets in histogram.values(stopped.counters):
                total = retired[labels] = Buckets.merge([buckets, retired.get(labels, Buckets(buckets.bounds))])
                # Round up: if floating-point error made the sum decrease, Prometheus would treat it as a counter reset.
                total.sum = total.sum and math.nextafter(total.sum, math.inf)
