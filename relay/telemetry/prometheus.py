"""Writes the metrics in the text format 0.0.4 of Prometheus.

OpenTelemetry's exporter is not used, since it takes 40 µs a line, and each destination has 80 lines.
"""

import math
from collections.abc import Iterator
from itertools import accumulate

from relay.telemetry.instruments import HISTOGRAMS, INSTRUMENTS, HistogramInstrument, Instrument
from relay.telemetry.series import SeriesCollector, label_dict

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"


def render(series: SeriesCollector) -> bytes:
    """Returns all metrics. May be called from any thread."""
    lines = [
        *(line for each in INSTRUMENTS for line in _family(each, _samples(each, series))),
        *(line for each in HISTOGRAMS for line in _family(each, _buckets(each, series))),
        "",
    ]
    return "\n".join(lines).encode()


def metric_name(each: Instrument | HistogramInstrument) -> str:
    """Returns the name of a metric in Prometheus."""
    seconds, total = "_seconds" if each.unit == "s" else "", "_total" if each.kind == "counter" else ""
    return each.name.replace(".", "_") + seconds + total


def _family(each: Instrument | HistogramInstrument, samples: Iterator[str]) -> Iterator[str]:
    first = next(samples, None)
    if first is not None:
        yield f"# HELP {metric_name(each)} {each.description}"
        yield f"# TYPE {metric_name(each)} {each.kind}"
        yield first
        yield from samples


def _samples(each: Instrument, series: SeriesCollector) -> Iterator[str]:
    name = metric_name(each)
    for labels, value in series.values(each):
        yield f"{name}{_braced(each.labels, labels)} {'+Inf' if value == math.inf else float(value)}"


def _buckets(each: HistogramInstrument, series: SeriesCollector) -> Iterator[str]:
    name = metric_name(each)
    for labels, buckets in series.histograms(each):
        own = [f'{key}="{value}",' for key, value in zip(each.labels, labels, strict=True)]
        *below, count = accumulate(list(buckets.counts))
        for bound, number in zip([*map(float, buckets.bounds), "+Inf"], [*below, count], strict=True):
            yield f'{name}_bucket{{{"".join(own)}le="{bound}"}} {float(number)}'
        yield f"{name}_count{_braced(each.labels, labels)} {float(count)}"
        yield f"{name}_sum{_braced(each.labels, labels)} {buckets.sum}"


def _braced(names: tuple[str, ...], values: tuple[str, ...]) -> str:
    # The values are names of databases and destinations, fixed words and the version, so none needs escaping.
    each = ",".join([f'{name}="{value}"' for name, value in label_dict(names, values).items()])
    return f"{{{each}}}" if each else ""
