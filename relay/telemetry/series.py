"""Limits the number of time series: destinations and databases beyond a maximum are added up.

This bounds the cost of a scrape, and what Prometheus stores, however many of them there are.
"""

import threading

from relay.telemetry.counters import Buckets
from relay.telemetry.instruments import HistogramInstrument, HistogramValues, Instrument, Values
from relay.telemetry.multidb import OTHERS_LABEL, DatabaseMetrics
from relay.telemetry.sources import MetricSources


class SeriesCollector:
    """The time series from `sources`. Any thread may read them.

    Only the first `most` destinations that appear, and `most_databases` databases, have series of their own.
    """

    def __init__(self, sources: MetricSources, max_destinations: int, max_databases: int = 0) -> None:
        self._sources = sources
        self._most = max_destinations
        self._named: set[str] = set()
        self._databases = DatabaseMetrics(sources.outboxes, sources.sleep_states or dict, max_databases)
        self._lock = threading.Lock()

    def values(self, each: Instrument) -> Values:
        """Returns the values of a counter or a gauge with their labels. The label `database` may be empty."""
        bounded: dict[tuple[str, ...], float] = {}
        with self._lock:
            for all_labels, value in (*self._databases.values(each), *each.values(self._sources)):
                labels = self._bounded(each, all_labels)
                bounded[labels] = each.combine(bounded[labels], value) if labels in bounded else value
        return bounded.items()

    def histograms(self, each: HistogramInstrument) -> HistogramValues:
        """Returns the values of a histogram with their labels."""
        bounded: dict[tuple[str, ...], list[Buckets]] = {}
        with self._lock:
            for labels, buckets in self._databases.histograms(each):
                bounded.setdefault(self._bounded(each, labels), []).append(buckets)
        return [(labels, Buckets.merge(several)) for labels, several in bounded.items()]

    def _bounded(self, each: Instrument | HistogramInstrument, labels: tuple[str, ...]) -> tuple[str, ...]:
        if "destination" not in each.labels:
            return labels
        place = each.labels.index("destination")
        if labels[place] not in self._named:
            if len(self._named) >= self._most:
                return (*labels[:place], OTHERS_LABEL, *labels[place + 1 :])
            self._named.add(labels[place])
        return labels


def label_dict(names: tuple[str, ...], values: tuple[str, ...]) -> dict[str, str]:
    """Returns the labels of a series. A single database has no name, and so no label."""
    return {name: value for name, value in zip(names, values, strict=True) if value or name != "database"}
