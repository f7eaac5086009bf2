"""Codes for the errors of endpoints, by which the portal chooses its words.

The database holds these errors as sentences, also from earlier releases, and has no column for a code. So this module
both writes and reads the part of a sentence that identifies it. That part must never change.
"""

import enum
from typing import NamedTuple

from relay.model.delivery import ErrorClass


class FailureCode(enum.Enum):
    """Why an attempt failed. Unlike an `ErrorClass`, it tells an untrusted certificate from a missing file."""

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
    """A code, with the `detail` if that tells only about the receiver. Others may name a file, a proxy or a replica."""

    code: FailureCode
    detail: str = ""


class DisabledCode(enum.Enum):
    """Why the relay has disabled an endpoint. endpoint_outcomes.sql and endpoint_expire.sql write these values."""

    GONE = "it has answered 410 Gone"
    FAILED_TOO_LONG = "it has failed for too long"
    PAUSED_TOO_LONG = "it was paused for too long"


#: Appears in the detail of a TLS error if the server rejected or missed the client certificate.
NEEDS_CLIENT_CERTIFICATE = "the server requires a valid client certificate"
_TIMED_OUT, _UNRESOLVED, _UNTRUSTED = "timed out after ", "does not resolve: ", "certificate of "
_STATUSES = frozenset(str(status) for status in range(100, 600))
_BY_CLASS: dict[str, FailureCode] = {
    ErrorClass.CONNECT: FailureCode.NO_CONNECTION,
    ErrorClass.TLS: FailureCode.NO_HANDSHAKE,
    ErrorClass.EGRESS: FailureCode.FORBIDDEN_ADDRESS,
    ErrorClass.WRITE: FailureCode.CLOSED_BEFORE_REQUEST,
    ErrorClass.READ: FailureCode.CLOSED_BEFORE_RESPONSE,
    ErrorClass.PROTOCOL: FailureCode.NOT_HTTP,
}
_TENANTS_FIELDS = frozenset({"url", "headers", "filter", "secret"})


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
    """Returns the code of a detail without its class, as `outbox.endpoint.failing_why` has it."""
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
    """Returns the code of a class with its detail, such as `status: 503 Service Unavailable`."""
    error_class, _, detail = error.partition(": ")
    coded = parse_detail(detail)
    if coded.code is FailureCode.UNKNOWN:
        return ParsedFailure(_BY_CLASS.get(error_class, FailureCode.INTERRUPTED))
    return coded


def parse_disabled_code(state_why: str) -> DisabledCode | None:
    """Returns the code of the reason that the relay has stored, which a colon and the last error may follow."""
    reason, _, _ = state_why.partition(":")
    return next((code for code in DisabledCode if code.value == reason), None)


def parse_invalid_field(fault: str) -> str | None:
    """Returns the field of the InvalidFieldError in `outbox.endpoint.fault`; None if the operator must repair it."""
    field, _, _ = fault.partition(": ")
    return field if field in _TENANTS_FIELDS else None
