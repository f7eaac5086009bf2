"""Exports traces and metrics to a collector by OTLP, as the standard OTEL_* variables specify.

OpenTelemetry defines these variables, so they are read here and by its SDK, and not by `relay.config`. The SDK is
imported only if it is needed, since it takes memory.
"""

import asyncio
import contextlib
import functools
import logging
import os
import threading
import time
from collections.abc import Callable, Iterator
from enum import Enum
from importlib import import_module
from typing import TYPE_CHECKING, Any, Literal

from relay import __version__
from relay.errors import ConfigError
from relay.telemetry.log import event, without_credentials

if TYPE_CHECKING:
    from opentelemetry.sdk.resources import Resource
    from opentelemetry.sdk.trace.export import SpanExporter

    from relay.telemetry.metrics import Metrics
    from relay.telemetry.series import Series
    from relay.telemetry.traces import Traces

Signal = Literal["traces", "metrics"]

_EXPORTERS = "opentelemetry.exporter.otlp.proto"
# How long a stopping replica waits for a collector that does not respond. Data that is not exported by then is lost.
_CLOSE_S = 2.0


def traces(replica: str, *, continued: bool = False) -> "Traces | None":
    """Returns the traces of this replica, or None if they are off: no endpoint, exporter `none`, or the SDK disabled.

    `continued` makes attempts a part of the producer's trace.

    Raises ConfigError for an unsupported exporter or protocol, and for invalid values.
    """
    protocol = _protocol("traces", ("otlp", "none"))
    if protocol is None:
        return None
    with valid_variables():
        # The SDK reads some variables when it is imported.
        from relay.telemetry.traces import Traces  # noqa: PLC0415

        return Traces(span_exporter(protocol), replica=replica, continued=continued)


def metrics(series: "Series", replica: str) -> "Metrics | None":
    """Starts the export of metrics, or returns None if no variable requests one. Prometheus can scrape them in any case.

    Raises ConfigError for an unsupported exporter or protocol, and for invalid values.
    """
    protocol = _protocol("metrics", ("otlp", "prometheus", "none"))
    if protocol is None:
        return None
    with valid_variables():
        from relay.telemetry.metrics import Metrics  # noqa: PLC0415

        module, reason = _exporters(protocol, "metric_exporter")
        exporter = module.OTLPMetricExporter()
        _report_changes(exporter, "metrics", reason)
        return Metrics(series, exporter, replica=replica)


def span_exporter(protocol: str) -> "SpanExporter":
    """Returns the exporter for a value of OTEL_EXPORTER_OTLP_PROTOCOL; raises ConfigError if it is not supported."""
    module, reason = _exporters(protocol, "trace_exporter")
    exporter: SpanExporter = module.OTLPSpanExporter()
    _report_changes(exporter, "traces", reason)
    return exporter


@contextlib.contextmanager
def valid_variables() -> Iterator[None]:
    """Raises ConfigError instead of OpenTelemetry's own errors about a variable that it cannot use."""
    try:
        yield
    except ConfigError:
        raise
    except Exception as error:  # OpenTelemetry's packages raise errors of different types
        why = without_credentials(" ".join(str(error).split()))
        raise ConfigError(f"OpenTelemetry cannot use its OTEL_* variables: {why}") from error


def resource(replica: str) -> "Resource":
    """Returns what all traces and metrics say about their source; OTEL_RESOURCE_ATTRIBUTES takes precedence."""
    from opentelemetry.sdk.resources import OTELResourceDetector, Resource  # noqa: PLC0415

    ours = {"service.name": "outbox-relay", "service.version": __version__, "service.instance.id": replica}
    return Resource(ours).merge(OTELResourceDetector().detect())


async def close(shutdown: Callable[[], object]) -> None:
    """Runs an SDK provider's `shutdown`, which exports the remaining data, for 2 s at most."""
    # Not the event loop's own threads: it would wait for them however long they take, and look-ups may occupy all.
    closing = threading.Thread(target=shutdown, daemon=True)
    closing.start()
    deadline_s = time.monotonic() + _CLOSE_S
    while closing.is_alive() and time.monotonic() < deadline_s:
        await asyncio.sleep(0.01)


def _protocol(signal: Signal, supported: tuple[str, ...]) -> str | None:
    """Returns the OTLP protocol for a signal, or None if no variable requests an export by OTLP."""
    if _variable("OTEL_SDK_DISABLED").lower() == "true":
        return None
    prefix = f"OTEL_EXPORTER_OTLP_{signal.upper()}"
    endpoint = _variable(f"{prefix}_ENDPOINT") or _variable("OTEL_EXPORTER_OTLP_ENDPOINT")
    name = f"OTEL_{signal.upper()}_EXPORTER"
    # The specification allows a list.
    exporters = {each.strip() for each in (_variable(name) or ("otlp" if endpoint else "none")).split(",")}
    if unknown := sorted(exporters - set(supported)):
        raise ConfigError(
            f"{name} is {unknown[0]!r}; the relay supports {', '.join(supported[:-1])} and {supported[-1]}"
        )
    if "otlp" not in exporters:
        return None
    return _variable(f"{prefix}_PROTOCOL") or _variable("OTEL_EXPORTER_OTLP_PROTOCOL") or "http/protobuf"


def _variable(name: str) -> str:
    """Returns an OTEL_* variable. By the specification, an empty one counts as not set."""
    return os.environ.get(name, "").strip()


class _Reason(logging.Filter):
    """Catches what an exporter logs, and keeps the first line of each export as the reason for its failure."""

    def __init__(self) -> None:
        super().__init__()
        # With gRPC, spans and metrics share a logger, but each is exported by its own thread.
        self._first = threading.local()

    def filter(self, record: logging.LogRecord) -> bool:
        """Keeps the first line, which has the error; later ones only report the retries."""
        self._first.line = getattr(self._first, "line", "") or record.getMessage()
        return False

    def take(self) -> str:
        """Returns the line that this thread logged since the last call, without credentials."""
        line, self._first.line = getattr(self._first, "line", ""), ""
        return without_credentials(line)


@functools.cache
def _reason(logger: str) -> _Reason:
    """Returns the one filter of this logger: a second one would receive nothing."""
    reason = _Reason()
    # It comes first, since the SDK's own filter drops repeated messages, even if they are about different signals.
    logging.getLogger(logger).filters.insert(0, reason)
    return reason


def _exporters(protocol: str, name: str) -> tuple[Any, _Reason]:
    """Returns the module `name` for a value of OTEL_EXPORTER_OTLP_PROTOCOL, and the reason why its exports fail.

    Raises ConfigError if the relay does not support the protocol, or its extra is not installed.
    """
    extras = {"http/protobuf": "otlp", "grpc": "grpc"}
    if protocol not in extras:
        raise ConfigError(f"OTEL_EXPORTER_OTLP_PROTOCOL is {protocol!r}; the relay supports {' and '.join(extras)}")
    package = f"{_EXPORTERS}.{protocol.partition('/')[0]}"
    try:
        import_module(package)  # installed by the extra
        module = import_module(f"{package}.{name}")
        # With gRPC, a base class in a module of its own logs for both signals.
        logger = f"{package}.exporter" if protocol == "grpc" else module.__name__
    except ImportError as error:
        advice = f"exporting by OTLP over {protocol} needs an extra: pip install 'outbox-relay[{extras[protocol]}]'"
        raise ConfigError(f"{advice} ({error})") from error
    return module, _reason(logger)


def _report_changes(exporter: Any, signal: Signal, reason: _Reason) -> None:
    """Makes `exporter` log when its exports begin to fail and when they succeed again, but not each time."""
    export: Callable[..., Enum] = exporter.export
    failing = False

    def reported(*arguments: object, **options: object) -> Enum:
        nonlocal failing
        result, was_failing = export(*arguments, **options), failing
        failing, why = result.name != "SUCCESS", reason.take()
        match signal, was_failing, failing:
            case "traces", False, True:
                event(logging.WARNING, "traces_not_exported", why=why)
            case "traces", True, False:
                event(logging.INFO, "traces_exported_again")
            case "metrics", False, True:
                event(logging.WARNING, "metrics_not_exported", why=why)
            case "metrics", True, False:
                event(logging.INFO, "metrics_exported_again")
        return result

    exporter.export = reported


def _hide_value(record: logging.LogRecord) -> bool:
    record.args = ("…",)
    return True


# The SDK's message about a header that it cannot parse quotes the header, and with it a token.
logging.getLogger("opentelemetry.util.re").addFilter(_hide_value)
