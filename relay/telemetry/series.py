"""Limits metric cardinality: destinations and databases beyond a maximum are aggregated under the label `(others)`.

This bounds both the cost of a scrape and the number of series that Prometheus stores.
"""

import threading

from relay.telemetry.counters import Buckets
from relay.telemetry.instruments import HistogramInstrument, HistogramValues, Instrument, Values
from relay.telemetry.multidb import OTHERS_LABEL, DatabaseMetrics
from relay.telemetry.sources import MetricSources


class SeriesCollector:
    """Collects the time series from `sources`. Thread-safe.

    Only the first `max_destinations` destinations and `max_databases` databases to appear get their own series.
    """

    def __init__(self, sources: MetricSources, max_destinations: int, max_databases: int = 0) -> None:
        self._sources = sources
        self._max_destinations = max_destinations
        self._labeled_destinations: set[str] = set()
        self._databases = DatabaseMetrics(sources.outboxes, sources.sleep_states or dict, max_databases)
        self._lock = threading.Lock()

    def values(self, instrument: Instrument) -> Values:
        """Returns the values of a counter or a gauge with their labels. The label `database` may be empty."""
        by_labels: dict[tuple[str, ...], float] = {}
        with self._lock:
            for all_labels, value in (*self._databases.values(instrument), *instrument.values(self._sources)):
                labels = self._limit_labels(instrument, all_labels)
                by_labels[labels] = instrument.combine(by_labels[labels], value) if labels in by_labels else value
        return by_labels.items()

    def histograms(self, instrument: HistogramInstrument) -> HistogramValues:
        """Returns the values of a histogram with their labels."""
        by_labels: dict[tuple[str, ...], list[Buckets]] = {}
        with self._lock:
            for labels, buckets in self._databases.histograms(instrument):
                by_labels.setdefault(self._limit_labels(instrument, labels), []).append(buckets)
        return [(labels, Buckets.merge(parts)) for labels, parts in by_labels.items()]

    def _limit_labels(self, instrument: Instrument | HistogramInstrument, labels: tuple[str, ...]) -> tuple[str, ...]:
        if "destination" not in instrument.labels:
            return labels
        index = instrument.labels.index("destination")
        if labels[index] not in self._labeled_destinations:
            if len(self._labeled_destinations) >= self._max_destinations:
                return (*labels[:index], OTHERS_LABEL, *labels[index + 1 :])
            self._labeled_destinations.add(labels[index])
        return labels


def label_dict(names: tuple[str, ...], values: tuple[str, ...]) -> dict[str, str]:
    """Returns a series' labels as a dict. Omits an empty `database` label, as in single-database mode."""
    return {name: value for name, value in zip(names, values, strict=True) if value or name != "database"}
