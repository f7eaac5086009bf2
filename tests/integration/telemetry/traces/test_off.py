"""Enabling and disabling tracing. Without an exporter, tracing has no overhead."""

import sys
from collections.abc import Iterator
from unittest.mock import patch

import pytest
from opentelemetry.sdk.trace import Span as SdkSpan
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from opentelemetry.trace import NonRecordingSpan, SpanContext

from relay.errors import ConfigError
from relay.model.delivery import Job, Response
from relay.model.destination import Destination
from relay.telemetry import otlp
from relay.telemetry.traces import Traces
from tests.support.engine.standalone import new_deliverer
from tests.support.installation import Installation

TRACEPARENT = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"
SHOP = Destination("shop", "https://shop.example/")
ATTEMPTS = 100


@pytest.fixture(autouse=True)
def no_variables(monkeypatch: pytest.MonkeyPatch) -> None:
    """Removes all OpenTelemetry variables that the test does not set."""
    for name in ("ENDPOINT", "TRACES_ENDPOINT", "PROTOCOL", "TRACES_PROTOCOL"):
        monkeypatch.delenv(f"OTEL_EXPORTER_OTLP_{name}", raising=False)
    for name in ("OTEL_TRACES_EXPORTER", "OTEL_SDK_DISABLED", "OTEL_TRACES_SAMPLER"):
        monkeypatch.delenv(name, raising=False)


@pytest.fixture
def created_classes() -> Iterator[list[str]]:
    """The class names of all tracing objects, in the order of their creation."""
    names: list[str] = []

    def counting(cls: type, name: str) -> object:
        original = getattr(cls, name)

        def count(self: object, *args: object, **kwargs: object) -> object:
            names.append(cls.__name__)
            return original(self, *args, **kwargs)

        return patch.object(cls, name, count)

    patches = [counting(SdkSpan, "__init__"), counting(NonRecordingSpan, "__init__"), counting(SpanContext, "__new__")]
    for each in patches:
        each.start()  # type: ignore[attr-defined]
    yield names
    for each in patches:
        each.stop()  # type: ignore[attr-defined]


async def accept(_destination: Destination, _headers: list[tuple[str, str]], *_: object) -> Response:
    return Response(204, {}, b"")


async def deliver(traces: Traces | None) -> None:
    """Delivers jobs whose producer's trace is sampled."""
    deliverer = new_deliverer(accept, traces)
    for number in range(ATTEMPTS):
        job = Job(number, "shop", "t", None, "key", "application/json", b"{}", {}, 1, 1, traceparent=TRACEPARENT)
        await deliverer.deliver(job, SHOP)


async def test_without_tracing_no_span_objects_are_created(created_classes: list[str]) -> None:
    traces = otlp.start_traces("one")
    await deliver(traces)
    assert created_classes == []
    # With tracing, the same counter finds one span for each attempt.
    traces = Traces(InMemorySpanExporter(), replica="one")
    await deliver(traces)
    assert created_classes.count("_Span") + created_classes.count("Span") == ATTEMPTS
    await traces.close()


async def test_without_tracing_the_producers_trace_context_is_forwarded() -> None:
    sent: dict[str, str] = {}

    async def keep(_destination: Destination, headers: list[tuple[str, str]], *_: object) -> Response:
        sent.update(headers)
        return Response(204, {}, b"")

    job = Job(7, "shop", "t", None, "key", "application/json", b"{}", {}, 1, 1, None, TRACEPARENT, "congo=t61rcWkgMzE")
    await new_deliverer(keep, otlp.start_traces("one")).deliver(job, SHOP)
    assert (sent["traceparent"], sent["tracestate"]) == (TRACEPARENT, "congo=t61rcWkgMzE")


async def test_replica_without_an_otlp_endpoint_imports_no_opentelemetry_module(untraced: Installation) -> None:
    untraced.environment["PYTHONPROFILEIMPORTTIME"] = "1"
    untraced.configure({"shop": {"url": "http://127.0.0.1:9/"}})
    replica = await untraced.start()
    assert await replica.stop() == 0
    imported = {line.rpartition("|")[2].strip().partition(".")[0] for line in replica.stray}
    replica.stray.clear()
    assert "psycopg" in imported
    assert not imported & {"opentelemetry", "google", "requests", "urllib3", "grpc"}


@pytest.mark.parametrize(
    ("variables", "on"),
    [
        ({}, False),
        ({"OTEL_EXPORTER_OTLP_ENDPOINT": "http://127.0.0.1:9"}, True),
        ({"OTEL_EXPORTER_OTLP_TRACES_ENDPOINT": "http://127.0.0.1:9/v1/traces"}, True),
        ({"OTEL_TRACES_EXPORTER": "otlp"}, True),
        ({"OTEL_TRACES_EXPORTER": "otlp", "OTEL_EXPORTER_OTLP_PROTOCOL": "grpc"}, True),
        ({"OTEL_EXPORTER_OTLP_ENDPOINT": ""}, False),
        ({"OTEL_EXPORTER_OTLP_ENDPOINT": "http://127.0.0.1:9", "OTEL_TRACES_EXPORTER": "none"}, False),
        ({"OTEL_EXPORTER_OTLP_ENDPOINT": "http://127.0.0.1:9", "OTEL_SDK_DISABLED": "true"}, False),
    ],
)
async def test_standard_otel_variables_enable_and_disable_tracing(
    monkeypatch: pytest.MonkeyPatch, variables: dict[str, str], *, on: bool
) -> None:
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    traces = otlp.start_traces("one")
    assert (traces is not None) is on
    if traces is not None:
        await traces.close()


def test_missing_grpc_extra_is_a_configuration_error(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("OTEL_TRACES_EXPORTER", "otlp")
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc")
    monkeypatch.setitem(sys.modules, "opentelemetry.exporter.otlp.proto.grpc", None)
    with pytest.raises(ConfigError, match=r"pip install '\.\[grpc\]' in a clone"):
        otlp.start_traces("one")
