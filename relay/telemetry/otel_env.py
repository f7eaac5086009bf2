"""The standard OTEL_* variables. By their specification an invalid value is logged, and then counts as not set.

The SDK raises an error for many invalid values, and reads them from the environment itself. So `correct` changes the
environment before the SDK is imported. It leaves alone the variables for which the SDK follows the specification.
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
# The specification's defaults.
_QUEUE_SIZE, _BATCH_SIZE = 2048, 512
# Stands for a timeout of 0, which means none. Sockets accept at most 2³¹ ms, and the exporters read seconds.
_NO_TIMEOUT = "2000000"
# The specification has the exporters' timeout in milliseconds, so a value from here on was probably meant that way.
_LONG_TIMEOUT_S = 100


class _Type(NamedTuple):
    """What a variable holds. `parse` returns a value as the SDK reads it, or None if it is invalid."""

    expected: str
    parse: Callable[[str], str | None]
    #: What an invalid value counts as.
    otherwise: str = ""


def _enum(*values: str) -> _Type:
    return _Type(" or ".join(values), lambda text: text.lower() if text.lower() in values else None)


def _number(
    expected: str,
    kind: Callable[[str], float],
    valid: Callable[[float], bool],
    special: Mapping[float, str] | None = None,
) -> _Type:
    def parse(text: str) -> str | None:
        try:
            number = kind(text)
        except ValueError:
            return None
        if special and number in special:
            return special[number]
        # A larger number overflows in the SDK's waits and queues.
        return text if valid(number) and number < threading.TIMEOUT_MAX else None

    return _Type(expected, parse)


def _otlp(option: str) -> list[str]:
    return [f"OTEL_EXPORTER_OTLP_{signal}{option}" for signal in ("", "TRACES_", "METRICS_")]


# Not set is not always false: without OTEL_EXPORTER_OTLP_INSECURE, the endpoint's scheme decides about TLS.
_BOOLEAN = _enum("true", "false")._replace(otherwise="false")
_POSITIVE = _number("an integer above 0", int, lambda number: number > 0)
_LIMIT = _number("an integer, 0 or more", int, lambda number: number >= 0)
_TIMEOUT = _number("a number, 0 or more", float, lambda number: number > 0, {0: _NO_TIMEOUT})
_TYPES = {
    **dict.fromkeys(["OTEL_SDK_DISABLED", *_otlp("INSECURE")], _BOOLEAN),
    **dict.fromkeys(_otlp("PROTOCOL"), _enum("http/protobuf", "grpc")),
    **dict.fromkeys(_otlp("COMPRESSION"), _enum("gzip", "deflate", "none")),
    **dict.fromkeys([*_otlp("TIMEOUT"), "OTEL_BSP_EXPORT_TIMEOUT", "OTEL_METRIC_EXPORT_TIMEOUT"], _TIMEOUT),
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
    "OTEL_TRACES_SAMPLER": _enum(*_SAMPLERS, *(_PARENT_BASED + each for each in _SAMPLERS)),
    "OTEL_TRACES_SAMPLER_ARG": _number("a number from 0 to 1", float, lambda number: 0 <= number <= 1),
    "OTEL_METRIC_EXPORT_INTERVAL": _number("a number above 0", float, lambda number: number > 0, {math.inf: "inf"}),
    "OTEL_METRICS_EXEMPLAR_FILTER": _enum("trace_based", "always_on", "always_off"),
}


def sanitize() -> None:
    """Removes empty and invalid values from the environment, and logs the invalid ones. A second call does nothing."""
    for name, given in list(os.environ.items()):
        if name.startswith("OTEL_"):
            text = _corrected(name, given.strip())
            if not text:
                del os.environ[name]
            elif text != given:
                os.environ[name] = text
    batch = "OTEL_BSP_MAX_EXPORT_BATCH_SIZE"
    if int(os.environ.get(batch, "0")) > _queue_size():
        _report(batch, os.environ.pop(batch), f"at most OTEL_BSP_MAX_QUEUE_SIZE, {_queue_size()}")


def is_exported(signal: OtelSignal) -> bool:
    """Returns whether the variables request an export of this signal by OTLP."""
    exporters = os.environ.get(f"OTEL_{signal.upper()}_EXPORTER") or (
        "otlp" if exporter_option(signal, "ENDPOINT") else "none"
    )
    return os.environ.get("OTEL_SDK_DISABLED") != "true" and "otlp" in exporters.split(",")


def exporter_option(signal: OtelSignal, name: str) -> str | None:
    """Returns an option of the OTLP exporter: the signal's own, or else the one for all signals."""
    return os.environ.get(f"OTEL_EXPORTER_OTLP_{signal.upper()}_{name}") or os.environ.get(f"OTEL_EXPORTER_OTLP_{name}")


def warn_if_long_timeout(signal: OtelSignal) -> None:
    """Logs a timeout of the exporter that looks like milliseconds. One export that hangs holds up all later ones."""
    timeout = exporter_option(signal, "TIMEOUT")
    if timeout and timeout != _NO_TIMEOUT and float(timeout) >= _LONG_TIMEOUT_S:
        event(logging.WARNING, "otel_timeout_long", signal=signal, timeout_s=float(timeout))


def sampler() -> tuple[bool, float]:
    """Returns whether a span follows the sampling decision of its parent, and the share of other traces to sample."""
    name = os.environ.get("OTEL_TRACES_SAMPLER", "parentbased_always_on")
    if name.endswith("traceidratio"):
        return name.startswith(_PARENT_BASED), float(os.environ.get("OTEL_TRACES_SAMPLER_ARG", "1"))
    return name.startswith(_PARENT_BASED), float(name.endswith("always_on"))


def batch_size() -> int:
    """Returns how many spans are exported together. The SDK would refuse a queue that is smaller than its default."""
    return min(int(os.environ.get("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", _BATCH_SIZE)), _queue_size())


def _queue_size() -> int:
    return int(os.environ.get("OTEL_BSP_MAX_QUEUE_SIZE", _QUEUE_SIZE))


def _corrected(name: str, text: str) -> str:
    if name in _EXPORTERS:
        # The specification allows a list.
        known = (_parsed(name, each.strip(), _enum(*_EXPORTERS[name])) for each in text.split(","))
        return ",".join(filter(None, known))
    return _parsed(name, text, _TYPES[name]) if name in _TYPES else text


def _parsed(name: str, text: str, kind: _Type) -> str:
    parsed = text and kind.parse(text)
    if parsed is None:
        _report(name, text, kind.expected)
        return kind.otherwise
    return parsed


def _report(name: str, text: str, expected: str) -> None:
    event(logging.WARNING, "otel_value_ignored", variable=name, value=redact_credentials(text), expected=expected)
