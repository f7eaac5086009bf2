"""Invalid values of standard OTEL_* variables are logged and ignored, so they do not prevent startup."""

import logging
import os
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from unittest.mock import patch

import pytest
from opentelemetry.sdk import environment_variables

from relay.errors import ConfigError
from relay.telemetry import otel_env, otlp
from tests.support.telemetry.collector import Collector

Start = Callable[[Mapping[str, str]], Awaitable[list[tuple[str, str]]]]

# The OpenTelemetry specification does not require invalid values of these variables to be ignored.
UNTYPED = ("_ENDPOINT", "_CERTIFICATE", "_KEY", "OTEL_PYTHON_")
STANDARD = [
    name for name in dir(environment_variables) if name.startswith("OTEL_") and not any(map(name.count, UNTYPED))
]


@pytest.fixture
async def start(collector: Collector, caplog: pytest.LogCaptureFixture) -> AsyncIterator[Start]:
    """Starts and stops tracing with only the given OTEL_* variables and an endpoint. Returns the ignored values."""
    others = {name: text for name, text in os.environ.items() if not name.startswith("OTEL_")}

    async def start(given: Mapping[str, str]) -> list[tuple[str, str]]:
        os.environ.update({"OTEL_EXPORTER_OTLP_ENDPOINT": collector.endpoint, **given})
        with caplog.at_level(logging.WARNING, "relay"):
            traces = otlp.start_traces("one")
        if traces is not None:
            if otel_env.exporter_option("traces", "PROTOCOL") != "grpc":
                traces.record_settle(1, 0.0)
            await traces.close()
        ignored = [each.fields for each in caplog.records if each.message == "otel_value_ignored"]
        return [(each["variable"], each["value"]) for each in ignored]

    with patch.dict(os.environ, others, clear=True):
        yield start


@pytest.mark.parametrize("protocol", ["http/protobuf", "grpc"])
@pytest.mark.parametrize("value", ["", " ", "x", "-1", "0", "1.5", "5s", "nan", "inf", "9" * 30, "none", "NONE"])
async def test_tracing_starts_with_any_value_in_the_standard_otel_variables(
    start: Start, protocol: str, value: str
) -> None:
    await start(dict.fromkeys(STANDARD, value) | {"OTEL_EXPORTER_OTLP_PROTOCOL": protocol})
    assert otel_env.is_exported("traces")


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("OTEL_TRACES_EXPORTER", "zipkin"),
        ("OTEL_EXPORTER_OTLP_PROTOCOL", "http/json"),
        ("OTEL_EXPORTER_OTLP_TRACES_COMPRESSION", "zip"),
        ("OTEL_EXPORTER_OTLP_TIMEOUT", "-1"),
        ("OTEL_SDK_DISABLED", "1"),
        ("OTEL_BSP_SCHEDULE_DELAY", "5s"),
        ("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", "4096"),
        ("OTEL_TRACES_SAMPLER_ARG", "50"),
    ],
)
async def test_invalid_otel_value_is_logged_and_spans_are_still_exported(
    start: Start, collector: Collector, name: str, value: str
) -> None:
    assert await start({name: value}) == [(name, value)]
    assert collector.named("settle")


@pytest.mark.parametrize(
    "given",
    [
        {"OTEL_TRACES_EXPORTER": " OTLP,"},
        {"OTEL_EXPORTER_OTLP_PROTOCOL": "HTTP/Protobuf"},
        {"OTEL_EXPORTER_OTLP_TIMEOUT": "0"},
        {"OTEL_EXPORTER_OTLP_TRACES_TIMEOUT": "20.5"},
        {"OTEL_BSP_MAX_QUEUE_SIZE": "10"},
        {"OTEL_BSP_MAX_QUEUE_SIZE": ""},
    ],
    ids=str,
)
async def test_valid_otel_value_is_not_logged_and_spans_are_exported(
    start: Start, collector: Collector, given: dict[str, str]
) -> None:
    assert await start(given) == []
    assert collector.named("settle")


@pytest.mark.parametrize(("exporters", "spans"), [("console,otlp", 1), ("console,none", 0)])
async def test_unsupported_exporter_in_a_list_is_ignored_and_the_rest_apply(
    start: Start, collector: Collector, exporters: str, spans: int
) -> None:
    assert await start({"OTEL_TRACES_EXPORTER": exporters}) == [("OTEL_TRACES_EXPORTER", "console")]
    assert len(collector.spans) == spans


@pytest.mark.parametrize(("own", "encoding"), [("", "gzip"), ("zip", "gzip"), ("none", None)])
async def test_traces_compression_overrides_the_general_setting_only_if_valid(
    start: Start, collector: Collector, own: str, encoding: str | None
) -> None:
    await start({"OTEL_EXPORTER_OTLP_COMPRESSION": "gzip", "OTEL_EXPORTER_OTLP_TRACES_COMPRESSION": own})
    assert [each.get("Content-Encoding") for each in collector.headers] == [encoding]


async def test_invalid_otlp_insecure_value_does_not_disable_tls(start: Start) -> None:
    await start({"OTEL_EXPORTER_OTLP_INSECURE": "no"})
    assert os.environ["OTEL_EXPORTER_OTLP_INSECURE"] == "false"


async def test_exporter_that_cannot_be_created_is_a_configuration_error(start: Start) -> None:
    with pytest.raises(
        ConfigError, match=r"^invalid OpenTelemetry configuration in the OTEL_\* variables: Invalid IPv6 URL"
    ):
        await start({"OTEL_EXPORTER_OTLP_PROTOCOL": "grpc", "OTEL_EXPORTER_OTLP_ENDPOINT": "http://[::1"})


@pytest.mark.parametrize(("value", "logged"), [("2000", [2000]), ("30", []), ("0", [])])
async def test_otlp_timeout_that_looks_like_milliseconds_is_logged(
    start: Start, caplog: pytest.LogCaptureFixture, value: str, logged: list[int]
) -> None:
    await start({"OTEL_EXPORTER_OTLP_TIMEOUT": value})
    assert [each.fields["timeout_s"] for each in caplog.records if each.message == "otel_timeout_long"] == logged
