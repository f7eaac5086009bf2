"""Renders the metrics in the Prometheus text exposition format, version 0.0.4.

OpenTelemetry's Prometheus exporter is too slow: it takes 40 µs per line, and each destination has 80 lines.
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
        *(line for instrument in INSTRUMENTS for line in _family_lines(instrument, _sample_lines(instrument, series))),
        *(
            line
            for instrument in HISTOGRAMS
            for line in _family_lines(instrument, _histogram_lines(instrument, series))
        ),
        "",
    ]
    return "\n".join(lines).encode()


def metric_name(instrument: Instrument | HistogramInstrument) -> str:
    """Returns the name of a metric in Prometheus."""
    seconds, total = "_seconds" if instrument.unit == "s" else "", "_total" if instrument.kind == "counter" else ""
    return instrument.name.replace(".", "_") + seconds + total


def _family_lines(instrument: Instrument | HistogramInstrument, samples: Iterator[str]) -> Iterator[str]:
    first = next(samples, None)
    if first is not None:
        yield f"# HELP {metric_name(instrument)} {instrument.description}"
        yield f"# TYPE {metric_name(instrument)} {instrument.kind}"
        yield first
        yield from samples


def _sample_lines(instrument: Instrument, series: SeriesCollector) -> Iterator[str]:
    name = metric_name(instrument)
    for labels, value in series.values(instrument):
        yield f"{name}{_format_labels(instrument.labels, labels)} {'+Inf' if value == math.inf else float(value)}"


def _histogram_lines(instrument: HistogramInstrument, series: SeriesCollector) -> Iterator[str]:
    name = metric_name(instrument)
    for labels, buckets in series.histograms(instrument):
        label_pairs = [f'{key}="{value}",' for key, value in zip(instrument.labels, labels, strict=True)]
        *cumulative, count = accumulate(list(buckets.counts))
        for bound, number in zip([*map(float, buckets.bounds), "+Inf"], [*cumulative, count], strict=True):
            yield f'{name}_bucket{{{"".join(label_pairs)}le="{bound}"}} {float(number)}'
        yield f"{name}_count{_format_labels(instrument.labels, labels)} {float(count)}"
        yield f"{name}_sum{_format_labels(instrument.labels, labels)} {buckets.sum}"


def _format_labels(names: tuple[str, ...], values: tuple[str, ...]) -> str:
    # Label values need no escaping: they are validated database, destination and topic names, constants or the version.
    pairs = ",".join([f'{name}="{value}"' for name, value in label_dict(names, values).items()])
    return f"{{{pairs}}}" if pairs else ""
