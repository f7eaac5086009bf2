"""An OTLP export contains the same series as a Prometheus scrape, even at the relay's cardinality limits.

`tools.versions` also runs this test with the newest OpenTelemetry SDK.
"""

from collections import Counter

import pytest
from opentelemetry.sdk.metrics.export import MetricExporter, MetricExportResult

from relay.config.sections import WebSection
from relay.telemetry import prometheus
from relay.telemetry.counters import Gauge
from relay.telemetry.metrics import Metrics
from relay.telemetry.multidb import max_labeled_databases
from relay.telemetry.series import SeriesCollector
from relay.telemetry.sources import SlotStats
from tests.integration.telemetry.metrics.replica import idle_outbox_sources, multidb_sources
from tests.support.telemetry.scrape import Scrape

pytestmark = pytest.mark.long

LIMITS = WebSection()
# The OpenTelemetry SDK's default cardinality limit per metric.
SDK_SERIES = 2_000


class Exporter(MetricExporter):
    """Keeps the labels and the values of the last export, by metric. A histogram's value is its count."""

    def export(self, metrics_data, *_arguments, **_options):
        [scope] = metrics_data.resource_metrics[0].scope_metrics
        self.points = {
            metric.name: [
                (frozenset(point.attributes.items()), point.value if hasattr(point, "value") else point.count)
                for point in metric.data.data_points
            ]
            for metric in scope.metrics
        }
        return MetricExportResult.SUCCESS

    def force_flush(self, *_arguments, **_options):
        return True

    def shutdown(self, *_arguments, **_options):
        pass


@pytest.mark.parametrize(
    ("destinations", "databases"), [(LIMITS.metrics_destinations, 1), (10, LIMITS.metrics_databases)]
)
def test_otlp_export_has_the_same_series_as_a_prometheus_scrape(destinations, databases):
    names = [f"d{number}" for number in range(destinations + 1)]
    blocked = [Gauge("relay.lanes.blocked", names[-2], "dead", 1)]
    outboxes = {f"db{number}": idle_outbox_sources(*names, sample=blocked) for number in range(databases)}
    sources = multidb_sources(outboxes, [SlotStats(name, 1, 64, "open") for name in names])
    series = SeriesCollector(
        sources, LIMITS.metrics_destinations, max_labeled_databases(LIMITS.metrics_databases, destinations)
    )
    exporter = Exporter()
    # Shut down the provider directly: `close` times out after 2 s, which may be too short on a busy machine.
    Metrics(series, exporter, replica="one")._provider.shutdown()

    scraped = Counter(
        (frozenset(labels), value)
        for (name, labels), value in Scrape(prometheus.render(series).decode()).series.items()
        if name.startswith("relay_") and not name.endswith(("_bucket", "_sum"))
    )
    assert max(map(len, exporter.points.values())) > SDK_SERIES
    assert Counter(point for points in exporter.points.values() for point in points) == scraped
