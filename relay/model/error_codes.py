"""Codes for endpoint errors, which the portal uses to choose its messages.

The database stores these errors only as text. This module therefore both formats and parses the part of a message that
identifies the error. That part must never change, because stored rows contain it.
"""

import enum
from typing import NamedTuple

from relay.model.delivery import ErrorClass


class FailureCode(enum.Enum):
    """Why an attempt failed. Finer than `ErrorClass`: it distinguishes an untrusted certificate from a missing file."""

    STATUS = enum.auto()
    TIMED_OUT = enum.auto()
    UNRESOLVED = enum.auto()
    UNTRUSTED = enum.auto()
    NO_CONNECTION = enum.auto()
    NO_HANDSHAKE = enum.auto()
    FORBIDDEN_ADDRESS = enum.auto()
    CLOSED_BEFORE_REQUEST = enum.auto()
    CLOSED_BEFORE_RESPONSE = enum.auto()
    NOT_HTTP = enum.auto()
    INTERRUPTED = enum.auto()
    UNKNOWN = enum.auto()


class ParsedFailure(NamedTuple):
    """A failure code, and the error detail if it is safe to show to a tenant.

    Only details about the receiver are safe. Other details may name a file, a proxy or a replica.
    """

    code: FailureCode
    detail: str = ""


class DisabledCode(enum.Enum):
    """Why the relay has disabled an endpoint. endpoint_outcomes.sql and endpoint_expire.sql write these values."""

    GONE = "it has answered 410 Gone"
    FAILED_TOO_LONG = "it has failed for too long"
    PAUSED_TOO_LONG = "it was paused for too long"


#: Appears in the detail of a TLS error if the server rejected the client certificate or did not receive one.
NEEDS_CLIENT_CERTIFICATE = "the server requires a valid client certificate"
_TIMED_OUT, _UNRESOLVED, _UNTRUSTED = "timed out after ", "does not resolve: ", "certificate of "
_STATUSES = frozenset(str(status) for status in range(100, 600))
_CODE_BY_ERROR_CLASS: dict[str, FailureCode] = {
    ErrorClass.CONNECT: FailureCode.NO_CONNECTION,
    ErrorClass.TLS: FailureCode.NO_HANDSHAKE,
    ErrorClass.EGRESS: FailureCode.FORBIDDEN_ADDRESS,
    ErrorClass.WRITE: FailureCode.CLOSED_BEFORE_REQUEST,
    ErrorClass.READ: FailureCode.CLOSED_BEFORE_RESPONSE,
    ErrorClass.PROTOCOL: FailureCode.NOT_HTTP,
}
_TENANT_EDITABLE_FIELDS = frozenset({"url", "headers", "filter", "secret"})


def format_timeout(seconds: float, phase: str) -> str:
    """Returns the detail for `FailureCode.TIMED_OUT`."""
    return f"{_TIMED_OUT}{seconds} s {phase}"


def format_unresolved(host: str, reason: str) -> str:
    """Returns the detail for `FailureCode.UNRESOLVED`."""
    return f"{host} {_UNRESOLVED}{reason}"


def format_untrusted(peer: str, reason: str) -> str:
    """Returns the detail for `FailureCode.UNTRUSTED`."""
    return f"{_UNTRUSTED}{peer} not trusted: {reason}"


def parse_detail(detail: str) -> ParsedFailure:
    """Parses an error detail that has no class prefix, as stored in `outbox.endpoint.failing_why`."""
    first, _, rest = detail.partition(" ")
    if first.removesuffix(",") in _STATUSES:
        return ParsedFailure(FailureCode.STATUS, detail)
    if detail.startswith(_TIMED_OUT):
        return ParsedFailure(FailureCode.TIMED_OUT, detail)
    if rest.startswith(_UNRESOLVED):
        return ParsedFailure(FailureCode.UNRESOLVED, detail)
    if detail.startswith(_UNTRUSTED):
        return ParsedFailure(FailureCode.UNTRUSTED, detail)
    return ParsedFailure(FailureCode.UNKNOWN)


def parse_error(error: str) -> ParsedFailure:
    """Parses an error of the form `class: detail`, such as `status: 503 Service Unavailable`."""
    error_class, _, detail = error.partition(": ")
    parsed = parse_detail(detail)
    if parsed.code is FailureCode.UNKNOWN:
        return ParsedFailure(_CODE_BY_ERROR_CLASS.get(error_class, FailureCode.INTERRUPTED))
    return parsed


def parse_disabled_code(state_why: str) -> DisabledCode | None:
    """Parses the stored reason for disabling an endpoint, which may be followed by a colon and the last error."""
    reason, _, _ = state_why.partition(":")
    return next((code for code in DisabledCode if code.value == reason), None)


def parse_invalid_field(error: str) -> str | None:
    """Returns the invalid field named in `outbox.endpoint.fault`, or None if only the operator can fix the error."""
    field, _, _ = error.partition(": ")
    return field if field in _TENANT_EDITABLE_FIELDS else None
