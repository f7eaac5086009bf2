"""Exports traces and metrics to a collector by OTLP, as the standard OTEL_* variables specify.

OpenTelemetry defines these variables, so `relay.telemetry.otel_env` and the SDK read them, and not `relay.config`.
The SDK is imported only if it is needed, since it takes memory.
"""

import contextlib
import functools
import logging
import threading
from collections.abc import Callable, Iterator
from enum import Enum
from importlib import import_module
from typing import TYPE_CHECKING, Any

from relay.errors import ConfigError
from relay.identity.ca_certificates import fallback_ca_file
from relay.telemetry import otel_env
from relay.telemetry.log import event, redact_credentials
from relay.telemetry.otel_env import OtelSignal

if TYPE_CHECKING:
    from relay.telemetry.metrics import Metrics
    from relay.telemetry.series import SeriesCollector
    from relay.telemetry.traces import Traces

_PACKAGE = "opentelemetry.exporter.otlp.proto"
# The module and the class, which have the same names for both protocols.
_EXPORTERS = {"traces": ("trace_exporter", "OTLPSpanExporter"), "metrics": ("metric_exporter", "OTLPMetricExporter")}
_RESULTS = {
    "traces": ("opentelemetry.sdk.trace.export", "SpanExportResult"),
    "metrics": ("opentelemetry.sdk.metrics.export", "MetricExportResult"),
}
_COMPRESSIONS = {"none": "NoCompression", "gzip": "Gzip", "deflate": "Deflate"}


def start_traces(
    replica: str, *, continue_trace: bool = False, include_keys: bool = False, trace_statements: bool = True
) -> "Traces | None":
    """Returns the traces of this replica, or None if they are off: no endpoint, exporter `none`, or the SDK disabled.

    The options are those of `Traces`.

    Raises ConfigError if the exporter cannot be created.
    """
    otel_env.sanitize()
    if not otel_env.is_exported("traces"):
        return None
    with _as_config_error():
        # The SDK reads some variables when it is imported.
        from relay.telemetry.traces import Traces  # noqa: PLC0415

        return Traces(
            _exporter("traces"),
            replica=replica,
            continue_trace=continue_trace,
            include_keys=include_keys,
            trace_statements=trace_statements,
        )


def start_metrics(series: "SeriesCollector", replica: str) -> "Metrics | None":
    """Starts the export of metrics, or returns None if no variable requests it. Prometheus can scrape them anyway.

    Raises ConfigError if the exporter cannot be created.
    """
    otel_env.sanitize()
    if not otel_env.is_exported("metrics"):
        return None
    with _as_config_error():
        from relay.telemetry.metrics import Metrics  # noqa: PLC0415

        return Metrics(series, _exporter("metrics"), replica=replica)


@contextlib.contextmanager
def _as_config_error() -> Iterator[None]:
    """Raises ConfigError instead of OpenTelemetry's own errors, such as for an endpoint that is no URL."""
    try:
        yield
    except ConfigError:
        raise
    except Exception as error:  # OpenTelemetry's packages raise errors of different types
        why = redact_credentials(" ".join(str(error).split()))
        raise ConfigError(f"invalid OpenTelemetry configuration in the OTEL_* variables: {why}") from error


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
        return redact_credentials(line)


@functools.cache
def _reason(logger: str) -> _Reason:
    """Returns the one filter of this logger: a second one would receive nothing."""
    reason = _Reason()
    # It comes first, since the SDK's own filter drops repeated messages, even if they are about different signals.
    logging.getLogger(logger).filters.insert(0, reason)
    return reason


def _exporter(signal: OtelSignal) -> Any:
    """Returns the SDK's exporter for a signal. Raises ConfigError if gRPC is requested but its extra is missing."""
    otel_env.warn_if_long_timeout(signal)
    grpc = otel_env.exporter_option(signal, "PROTOCOL") == "grpc"
    package, (module, name) = f"{_PACKAGE}.{'grpc' if grpc else 'http'}", _EXPORTERS[signal]
    if grpc:
        try:
            import_module(package)
        except ImportError as error:
            advice = "OTLP export over gRPC requires the grpc extra: run pip install '.[grpc]' in a clone of the relay"
            raise ConfigError(f"{advice} ({error})") from error
    # The exporter for gRPC would refuse `none` in the variable.
    compression = _COMPRESSIONS[otel_env.exporter_option(signal, "COMPRESSION") or "none"]
    compressions = import_module("grpc" if grpc else package).Compression
    options = {"compression": compressions[compression]}
    # gRPC brings its own authorities.
    if not (grpc or otel_env.exporter_option(signal, "CERTIFICATE")):
        options["certificate_file"] = fallback_ca_file()
    exporter = getattr(import_module(f"{package}.{module}"), name)(**options)
    # With gRPC, a base class in a module of its own logs for both signals.
    _report_changes(exporter, signal, _reason(f"{package}.{'exporter' if grpc else module}"))
    return exporter


def _report_changes(exporter: Any, signal: OtelSignal, reason: _Reason) -> None:
    """Makes `exporter` log when its exports begin to fail and when they succeed again, but not each time."""
    export: Callable[..., Enum] = exporter.export
    failing = False

    def reported(*arguments: object, **options: object) -> Enum:
        nonlocal failing
        was_failing = failing
        try:
            result, why = export(*arguments, **options), reason.take()
        except OSError as error:
            # The HTTP exporters of earlier versions, such as 1.35, raise where later ones log and return a failure.
            module, name = _RESULTS[signal]
            result, why = getattr(import_module(module), name).FAILURE, redact_credentials(str(error))
        failing = result.name != "SUCCESS"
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
