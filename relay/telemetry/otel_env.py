"""Validates and reads the standard OTEL_* environment variables.

The OpenTelemetry specification requires an invalid value to be logged and ignored, but the SDK raises an error for many
invalid values. Because the SDK reads the environment directly, `sanitize` corrects the environment before the SDK is
imported. Variables that the SDK already handles correctly are left unchanged.
"""

import logging
import math
import os
import threading
from collections.abc import Callable, Mapping
from typing import Literal, NamedTuple

from relay.telemetry.log import event, redact_credentials

OtelSignal = Literal["traces", "metrics"]

_EXPORTERS = {
    "OTEL_TRACES_EXPORTER": ("otlp", "none"),
    "OTEL_METRICS_EXPORTER": ("otlp", "prometheus", "none"),
}
_SAMPLERS, _PARENT_BASED = ("always_on", "always_off", "traceidratio"), "parentbased_"
# The OpenTelemetry specification's defaults for OTEL_BSP_MAX_QUEUE_SIZE and OTEL_BSP_MAX_EXPORT_BATCH_SIZE.
_QUEUE_SIZE, _BATCH_SIZE = 2048, 512
# Replaces a timeout of 0, which means unlimited. The exporters read it as seconds, and sockets accept at most 2³¹ ms.
_NO_TIMEOUT = "2000000"
# An exporter timeout of this many seconds or more triggers a warning. It was probably meant as milliseconds, which is
# the unit in the specification, but the Python exporters read seconds.
_LONG_TIMEOUT_S = 100


class _VariableType(NamedTuple):
    """The type of an environment variable. `parse` normalizes a value for the SDK, or returns None if it is invalid."""

    expected: str
    parse: Callable[[str], str | None]
    #: The replacement for an invalid value. An empty string unsets the variable.
    otherwise: str = ""


def _enum(*values: str) -> _VariableType:
    return _VariableType(" or ".join(values), lambda text: text.lower() if text.lower() in values else None)


def _number(
    expected: str,
    kind: Callable[[str], float],
    valid: Callable[[float], bool],
    special: Mapping[float, str] | None = None,
) -> _VariableType:
    def parse(text: str) -> str | None:
        try:
            number = kind(text)
        except ValueError:
            return None
        if special and number in special:
            return special[number]
        # Values of TIMEOUT_MAX or more would overflow in the SDK's timed waits and queue sizes.
        return text if valid(number) and number < threading.TIMEOUT_MAX else None

    return _VariableType(expected, parse)


def _otlp_variables(option: str) -> list[str]:
    return [f"OTEL_EXPORTER_OTLP_{signal}{option}" for signal in ("", "TRACES_", "METRICS_")]


# An invalid boolean becomes "false" rather than unset, because the two can differ: if OTEL_EXPORTER_OTLP_INSECURE is
# unset, the endpoint's scheme determines whether TLS is used.
_BOOLEAN = _enum("true", "false")._replace(otherwise="false")
_POSITIVE = _number("an integer above 0", int, lambda number: number > 0)
_LIMIT = _number("an integer, 0 or more", int, lambda number: number >= 0)
_TIMEOUT = _number("a number, 0 or more", float, lambda number: number > 0, {0: _NO_TIMEOUT})
_TYPES = {
    **dict.fromkeys(["OTEL_SDK_DISABLED", *_otlp_variables("INSECURE")], _BOOLEAN),
    **dict.fromkeys(_otlp_variables("PROTOCOL"), _enum("http/protobuf", "grpc")),
    **dict.fromkeys(_otlp_variables("COMPRESSION"), _enum("gzip", "deflate", "none")),
    **dict.fromkeys([*_otlp_variables("TIMEOUT"), "OTEL_BSP_EXPORT_TIMEOUT", "OTEL_METRIC_EXPORT_TIMEOUT"], _TIMEOUT),
    "OTEL_BSP_SCHEDULE_DELAY": _POSITIVE,
    "OTEL_BSP_MAX_QUEUE_SIZE": _POSITIVE,
    "OTEL_BSP_MAX_EXPORT_BATCH_SIZE": _POSITIVE,
    "OTEL_ATTRIBUTE_COUNT_LIMIT": _LIMIT,
    "OTEL_ATTRIBUTE_VALUE_LENGTH_LIMIT": _LIMIT,
    "OTEL_SPAN_ATTRIBUTE_COUNT_LIMIT": _LIMIT,
    "OTEL_SPAN_ATTRIBUTE_VALUE_LENGTH_LIMIT": _LIMIT,
    "OTEL_SPAN_EVENT_COUNT_LIMIT": _LIMIT,
    "OTEL_SPAN_LINK_COUNT_LIMIT": _LIMIT,
    "OTEL_EVENT_ATTRIBUTE_COUNT_LIMIT": _LIMIT,
    "OTEL_LINK_ATTRIBUTE_COUNT_LIMIT": _LIMIT,
    "OTEL_TRACES_SAMPLER": _enum(*_SAMPLERS, *(_PARENT_BASED + name for name in _SAMPLERS)),
    "OTEL_TRACES_SAMPLER_ARG": _number("a number from 0 to 1", float, lambda number: 0 <= number <= 1),
    "OTEL_METRIC_EXPORT_INTERVAL": _number("a number above 0", float, lambda number: number > 0, {math.inf: "inf"}),
    "OTEL_METRICS_EXEMPLAR_FILTER": _enum("trace_based", "always_on", "always_off"),
}


def sanitize() -> None:
    """Removes or replaces empty and invalid OTEL_* values in the environment, and logs the invalid ones. Idempotent."""
    for name, raw in list(os.environ.items()):
        if name.startswith("OTEL_"):
            text = _sanitize_value(name, raw.strip())
            if not text:
                del os.environ[name]
            elif text != raw:
                os.environ[name] = text
    batch_variable = "OTEL_BSP_MAX_EXPORT_BATCH_SIZE"
    if int(os.environ.get(batch_variable, "0")) > _queue_size():
        _log_ignored(
            batch_variable, os.environ.pop(batch_variable), f"at most OTEL_BSP_MAX_QUEUE_SIZE, {_queue_size()}"
        )


def is_exported(signal: OtelSignal) -> bool:
    """Returns whether the OTEL_* variables enable OTLP export for `signal`."""
    exporters = os.environ.get(f"OTEL_{signal.upper()}_EXPORTER") or (
        "otlp" if exporter_option(signal, "ENDPOINT") else "none"
    )
    return os.environ.get("OTEL_SDK_DISABLED") != "true" and "otlp" in exporters.split(",")


def exporter_option(signal: OtelSignal, name: str) -> str | None:
    """Returns an OTLP exporter option from the signal-specific variable, falling back to the generic variable."""
    return os.environ.get(f"OTEL_EXPORTER_OTLP_{signal.upper()}_{name}") or os.environ.get(f"OTEL_EXPORTER_OTLP_{name}")


def grpc_tls_files() -> dict[str, str]:
    """Returns the TLS files of the enabled gRPC exporters, by the name of their environment variable."""
    signals: tuple[OtelSignal, ...] = ("traces", "metrics")
    names = set()
    for signal in signals:
        if is_exported(signal) and exporter_option(signal, "PROTOCOL") == "grpc":
            names.add("GRPC_DEFAULT_SSL_ROOTS_FILE_PATH")
            for option in ("CERTIFICATE", "CLIENT_CERTIFICATE", "CLIENT_KEY"):
                specific = f"OTEL_EXPORTER_OTLP_{signal.upper()}_{option}"
                names.add(specific if os.environ.get(specific) else f"OTEL_EXPORTER_OTLP_{option}")
    return {name: os.environ[name] for name in sorted(names) if os.environ.get(name)}


def warn_if_long_timeout(signal: OtelSignal) -> None:
    """Warns if the exporter timeout (seconds) looks like milliseconds. A hanging export blocks later exports."""
    timeout = exporter_option(signal, "TIMEOUT")
    if timeout and timeout != _NO_TIMEOUT and float(timeout) >= _LONG_TIMEOUT_S:
        event(logging.WARNING, "otel_timeout_long", signal=signal, timeout_s=float(timeout))


def sampler() -> tuple[bool, float]:
    """Returns whether the configured sampler is parent-based, and its sampling ratio for spans without a parent."""
    name = os.environ.get("OTEL_TRACES_SAMPLER", "parentbased_always_on")
    if name.endswith("traceidratio"):
        return name.startswith(_PARENT_BASED), float(os.environ.get("OTEL_TRACES_SAMPLER_ARG", "1"))
    return name.startswith(_PARENT_BASED), float(name.endswith("always_on"))


def batch_size() -> int:
    """Returns the span export batch size, capped at the queue size because the SDK rejects a larger batch."""
    return min(int(os.environ.get("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", _BATCH_SIZE)), _queue_size())


def _queue_size() -> int:
    return int(os.environ.get("OTEL_BSP_MAX_QUEUE_SIZE", _QUEUE_SIZE))


def _sanitize_value(name: str, text: str) -> str:
    if name in _EXPORTERS:
        # The exporter variables can contain a comma-separated list.
        exporters = (_parse_or_default(name, item.strip(), _enum(*_EXPORTERS[name])) for item in text.split(","))
        return ",".join(filter(None, exporters))
    return _parse_or_default(name, text, _TYPES[name]) if name in _TYPES else text


def _parse_or_default(name: str, text: str, kind: _VariableType) -> str:
    parsed = text and kind.parse(text)
    if parsed is None:
        _log_ignored(name, text, kind.expected)
        return kind.otherwise
    return parsed


def _log_ignored(name: str, text: str, expected: str) -> None:
    event(logging.WARNING, "otel_value_ignored", variable=name, value=redact_credentials(text), expected=expected)
