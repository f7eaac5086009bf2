"""Metric export over OTLP/HTTP, configured by the standard OTEL_* environment variables."""

import asyncio
from collections.abc import AsyncIterator
from dataclasses import dataclass, field

import pytest
from aiohttp import web as http
from opentelemetry.proto.collector.metrics.v1.metrics_service_pb2 import ExportMetricsServiceRequest
from opentelemetry.proto.metrics.v1.metrics_pb2 import Metric
from opentelemetry.sdk import environment_variables

from tests.integration.telemetry.metrics.series import SINGLE_DB_METRICS
from tests.support.installation import Installation
from tests.support.queries import Connection
from tests.support.receiver import Receiver


@dataclass
class Collector:
    """An HTTP server that keeps the last export of a replica and responds with `status`."""

    status: int = 200
    port: int = 0
    exports: int = 0
    metrics: dict[str, Metric] = field(default_factory=dict)
    scopes: dict[str, list[str]] = field(default_factory=dict)
    resource: dict[str, str] = field(default_factory=dict)
    changed: asyncio.Condition = field(default_factory=asyncio.Condition)

    async def take(self, request: http.Request) -> http.Response:
        """Handles an export."""
        export = ExportMetricsServiceRequest.FromString(await request.read())
        for each in export.resource_metrics:
            self.resource = {pair.key: pair.value.string_value for pair in each.resource.attributes}
            self.metrics = {metric.name: metric for scope in each.scope_metrics for metric in scope.metrics}
            self.scopes = {scope.scope.name: [metric.name for metric in scope.metrics] for scope in each.scope_metrics}
        self.exports += 1
        async with self.changed:
            self.changed.notify_all()
        return http.Response(status=self.status)

    async def another(self) -> None:
        """Waits for the next export."""
        before = self.exports
        async with asyncio.timeout(30), self.changed:
            await self.changed.wait_for(lambda: self.exports > before)


@pytest.fixture
async def collector() -> AsyncIterator[Collector]:
    """A collector that accepts exports until a test changes its status."""
    collector = Collector()
    application = http.Application(client_max_size=1 << 26)
    application.router.add_post("/v1/metrics", collector.take)
    runner = http.AppRunner(application, access_log=None, shutdown_timeout=0.1)
    await runner.setup()
    await http.TCPSite(runner, "127.0.0.1", 0).start()
    collector.port = runner.addresses[0][1]
    yield collector
    await runner.cleanup()


@pytest.fixture
def exporting(installation: Installation, collector: Collector, receiver: Receiver) -> Installation:
    """An installation whose replicas export metrics every 200 ms and run no HTTP server."""
    installation.configure({"shop": {"url": receiver.url()}})
    installation.environment |= {
        "OTEL_EXPORTER_OTLP_ENDPOINT": f"http://127.0.0.1:{collector.port}",
        "OTEL_TRACES_EXPORTER": "none",
        "OTEL_METRIC_EXPORT_INTERVAL": "200",
        "OTEL_RESOURCE_ATTRIBUTES": "deployment.environment.name=test",
    }
    return installation


async def test_collector_receives_every_metric(
    exporting: Installation, collector: Collector, connection: Connection
) -> None:
    await exporting.command("sync")
    await connection.execute("INSERT INTO outbox.job (topic, destination, payload) VALUES ('t', 'shop', '{}')")
    replica = await exporting.start()
    while (
        not {"relay.backlog.due", "relay.database.read_only"} <= collector.metrics.keys()
        or not (latency := collector.metrics["relay.delivery.latency"]).histogram.data_points[0].count
    ):
        await collector.another()
    [point] = latency.histogram.data_points
    assert [(pair.key, pair.value.string_value) for pair in point.attributes] == [("destination", "shop")]
    assert sum(point.bucket_counts) == point.count == 1
    assert not point.HasField("min")
    # These metrics have a series only while vacuum is held back, a count is capped, or a topic is failing.
    rare = {"relay.vacuum.holder": "{row}", "relay.count.capped": "", "relay.topic.failing": ""}
    assert rare | {name: metric.unit for name, metric in collector.metrics.items()} == {
        each.name: each.unit for each in SINGLE_DB_METRICS
    }
    assert collector.resource["service.name"] == "outbox-relay"
    assert collector.resource["service.instance.id"].startswith("one-")
    assert collector.resource["deployment.environment.name"] == "test"
    await replica.stop()


async def test_replica_exports_final_values_at_shutdown(
    exporting: Installation, collector: Collector, receiver: Receiver, connection: Connection
) -> None:
    exporting.environment["OTEL_METRIC_EXPORT_INTERVAL"] = "3600000"
    replica = await exporting.start()
    await connection.execute("INSERT INTO outbox.job (topic, destination, payload) VALUES ('t', 'shop', '{}')")
    await receiver.wait_for(1)
    assert await replica.stop() == 0
    assert collector.exports == 1
    [point] = collector.metrics["relay.jobs.delivered"].sum.data_points
    assert point.as_double == 1 or point.as_int == 1


async def test_repeated_metric_export_failures_are_logged_once(exporting: Installation, collector: Collector) -> None:
    collector.status = 400
    replica = await exporting.start()
    await replica.event("metrics_not_exported")
    await collector.another()
    collector.status = 200
    await replica.event("metrics_exported_again")
    assert len(replica.logged("metrics_not_exported")) == 1
    await replica.stop()


@pytest.mark.parametrize(
    "variables",
    [
        {"OTEL_METRICS_EXPORTER": "none"},
        {"OTEL_METRICS_EXPORTER": "prometheus"},
        {"OTEL_SDK_DISABLED": "true"},
        {"OTEL_EXPORTER_OTLP_ENDPOINT": ""},
    ],
)
async def test_otel_variables_can_disable_metric_export(
    exporting: Installation, collector: Collector, variables: dict[str, str]
) -> None:
    exporting.environment |= variables
    replica = await exporting.start()
    assert await replica.stop() == 0
    assert collector.exports == 0


async def test_sdk_internal_metrics_are_exported_in_a_separate_scope(
    exporting: Installation, collector: Collector
) -> None:
    exporting.environment["OTEL_PYTHON_SDK_INTERNAL_METRICS_ENABLED"] = "true"
    replica = await exporting.start()
    # The SDK's first internal metric is the duration of the first collection, so wait for later exports.
    for _ in range(3):
        await collector.another()
    assert await replica.stop() == 0
    assert not replica.logged("library")
    assert collector.scopes["relay"].count("relay.delivery.latency") == 1
    assert {scope for scope, names in collector.scopes.items() if "relay.delivery.latency" in names} == {"relay"}
    if hasattr(environment_variables, "OTEL_PYTHON_SDK_INTERNAL_METRICS_ENABLED"):
        assert len(collector.scopes) == 2


async def test_invalid_otel_values_are_logged_and_do_not_prevent_export(
    exporting: Installation, collector: Collector
) -> None:
    invalid = {
        "OTEL_METRICS_EXPORTER": "statsd",
        "OTEL_TRACES_EXPORTER": "zipkin",
        "OTEL_EXPORTER_OTLP_METRICS_PROTOCOL": "http/json",
        "OTEL_METRIC_EXPORT_INTERVAL": "0",
        "OTEL_METRICS_EXEMPLAR_FILTER": "some",
        # The SDK reads this variable at import time.
        "OTEL_SPAN_ATTRIBUTE_COUNT_LIMIT": "few",
    }
    exporting.environment |= invalid | {"OTEL_PROPAGATORS": "xray", "OTEL_LOGS_EXPORTER": "console"}
    replica = await exporting.start()
    assert await replica.stop() == 0
    logged = [(each["variable"], each["value"]) for each in replica.logged("otel_value_ignored", level="warning")]
    assert sorted(logged) == sorted(invalid.items())
    assert replica.logged("replica_started", traces=True)
    assert "relay.delivery.latency" in collector.metrics
