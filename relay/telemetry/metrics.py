"""Sends the replica's metrics to a collector by OTLP. Imported only if needed, since the SDK takes memory."""

import inspect
import sys
import time
from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import Any

from opentelemetry.metrics import CallbackOptions, Meter, Observation
from opentelemetry.sdk.metrics import MeterProvider, ObservableCounter, ObservableGauge
from opentelemetry.sdk.metrics.export import (
    AggregationTemporality,
    Histogram,
    HistogramDataPoint,
    Metric,
    MetricExporter,
    MetricsData,
    PeriodicExportingMetricReader,
    ScopeMetrics,
)

from relay import __version__
from relay.telemetry.counters import Buckets
from relay.telemetry.instruments import HISTOGRAMS, INSTRUMENTS, HistogramInstrument, Instrument
from relay.telemetry.providers import build_resource, shutdown_provider
from relay.telemetry.series import SeriesCollector, label_dict

_SCOPE = "relay"


class Metrics:
    """The metrics of one replica, which `exporter` sends every OTEL_METRIC_EXPORT_INTERVAL from its own thread."""

    def __init__(self, series: SeriesCollector, exporter: MetricExporter, *, replica: str) -> None:
        began_ns = time.time_ns()
        _add_to_exports(exporter, lambda: [_metric(each, series, began_ns) for each in HISTOGRAMS])
        reader = _reader(exporter)
        self._provider = MeterProvider([reader], build_resource(replica), shutdown_on_exit=False)
        meter = self._provider.get_meter(_SCOPE, __version__)
        for each in INSTRUMENTS:
            _create(meter, each, series)

    async def close(self) -> None:
        """Exports the last values, for 2 s at most."""
        await shutdown_provider(self._provider.shutdown)


def _reader(exporter: MetricExporter) -> PeriodicExportingMetricReader:
    """Returns a reader that keeps every series, since `SeriesCollector` has limited them.

    From 1.45.2 on, the SDK would add up those of a metric beyond the first 2,000, without their labels.
    """
    options: dict[str, Any] = {}
    if "cardinality_limits" in inspect.signature(PeriodicExportingMetricReader).parameters:
        options["cardinality_limits"] = dict.fromkeys([ObservableCounter, ObservableGauge], sys.maxsize)
    return PeriodicExportingMetricReader(exporter, **options)


def _create(meter: Meter, each: Instrument, series: SeriesCollector) -> None:
    def observe(_options: CallbackOptions) -> Iterable[Observation]:
        return [Observation(value, label_dict(each.labels, labels)) for labels, value in series.values(each)]

    create = meter.create_observable_counter if each.kind == "counter" else meter.create_observable_gauge
    create(each.name, [observe], each.unit, each.description)


def _metric(each: HistogramInstrument, series: SeriesCollector, began_ns: int) -> Metric:
    now_ns = time.time_ns()
    points = [
        _point(label_dict(each.labels, labels), buckets, began_ns, now_ns)
        for labels, buckets in series.histograms(each)
    ]
    return Metric(each.name, each.description, each.unit, Histogram(points, AggregationTemporality.CUMULATIVE))


def _point(labels: dict[str, str], buckets: Buckets, began_ns: int, now_ns: int) -> HistogramDataPoint:
    counts = list(buckets.counts)
    # The tally keeps no minimum and maximum; the exporter omits None.
    unknown: Any = None
    return HistogramDataPoint(
        labels, began_ns, now_ns, sum(counts), buckets.sum, counts, buckets.bounds, min=unknown, max=unknown
    )


def _add_to_exports(exporter: Any, histograms: Callable[[], list[Metric]]) -> None:
    """Makes `exporter` send the histograms too. The SDK's own take 6 µs for each value, and each delivery has two."""
    export = exporter.export

    def with_histograms(metrics_data: MetricsData, *arguments: object, **options: object) -> object:
        return export(_with(metrics_data, histograms()), *arguments, **options)

    exporter.export = with_histograms


def _with(data: MetricsData, metrics: list[Metric]) -> MetricsData:
    """Returns `data` with `metrics` added to the relay's scope. The SDK may have added scopes of its own."""

    def extended(each: ScopeMetrics) -> ScopeMetrics:
        return replace(each, metrics=[*each.metrics, *metrics]) if each.scope.name == _SCOPE else each

    resources = [replace(each, scope_metrics=[*map(extended, each.scope_metrics)]) for each in data.resource_metrics]
    return replace(data, resource_metrics=resources)
