"""The portal's words for the codes of errors. The sentences here are those that releases have stored."""

import pytest

from relay.errors import FieldErrorCode
from relay.model import error_codes
from relay.model.delivery import ErrorClass
from relay.model.error_codes import DisabledCode, FailureCode
from relay.web.portal import messages

BY_CLASS = {
    "connect": "we could not connect",
    "tls": "the TLS handshake failed",
    "egress": "the host's IP address is not allowed",
    "write": "the connection was closed before the request was sent",
    "read": "the connection was closed before the response",
    "protocol": "the response was not valid HTTP",
}
INTERRUPTED = "the attempt was interrupted on our side"
BY_CLASS |= dict.fromkeys(
    ("dns", "deadline", "status", "token", "path", "body", "internal", "lease_expired"), INTERRUPTED
)


@pytest.mark.parametrize("code", [*FailureCode, *DisabledCode, *FieldErrorCode], ids=str)
def test_every_code_has_words(code: FailureCode | DisabledCode | FieldErrorCode) -> None:
    assert messages.error_message(code, "503")


@pytest.mark.parametrize("error_class", ErrorClass)
def test_every_class_has_words_that_replace_a_detail_for_the_operator(error_class: ErrorClass) -> None:
    assert (
        messages.failure_message(f"{error_class}: cannot use the TLS files /etc/relay/ca.pem") == BY_CLASS[error_class]
    )


def test_settings_are_not_rounded() -> None:
    assert [messages.format_period(each) for each in (86_400, 9_000, 2.5)] == ["24 hours", "2 h 30 min", "2.5 s"]
    assert messages.format_schedule([0.25, 2.5, 2.5]) == "250 ms, 2.5 s (2 times)"


def test_a_class_of_a_later_release_reveals_nothing() -> None:
    assert messages.failure_message("quota: replica 10.1.2.3 has none left") == INTERRUPTED


@pytest.mark.parametrize(
    ("error_class", "detail", "code"),
    [
        ("status", "503 Service Unavailable", FailureCode.STATUS),
        ("status", "599, not a standard HTTP status", FailureCode.STATUS),
        ("status", "429 Too Many Requests; Retry-After is neither seconds nor a date: '{0}'", FailureCode.STATUS),
        ("deadline", "timed out after 15.0 s while connecting", FailureCode.TIMED_OUT),
        ("connect", "timed out after 5.0 s while connecting (DNS, TCP, TLS)", FailureCode.TIMED_OUT),
        ("dns", "acme.example does not resolve: Name or service not known", FailureCode.UNRESOLVED),
        ("tls", "certificate of acme.example:443 not trusted: certificate has expired", FailureCode.UNTRUSTED),
    ],
)
def test_a_detail_about_the_receiver_is_shown_whole(error_class: str, detail: str, code: FailureCode) -> None:
    assert error_codes.parse_detail(detail) == (code, detail)
    assert messages.failure_message(f"{error_class}: {detail}") == detail


def test_a_detail_is_read_with_the_code_for_which_it_was_written() -> None:
    written = {
        FailureCode.TIMED_OUT: error_codes.format_timeout(1.5, "while connecting"),
        FailureCode.UNRESOLVED: error_codes.format_unresolved("acme.example", "no answer"),
        FailureCode.UNTRUSTED: error_codes.format_untrusted("acme.example:443", "expired"),
    }
    assert [error_codes.parse_detail(detail).code for detail in written.values()] == list(written)


@pytest.mark.parametrize("detail", ["", "the proxy refused CONNECT with status 407", "10.1.2.3:3128 closed it"])
def test_any_other_detail_without_a_class_is_withheld(detail: str) -> None:
    assert messages.error_message(*error_codes.parse_detail(detail)) == "no valid response"


@pytest.mark.parametrize(
    ("fault", "field"),
    [
        ("url: has no host", "url"),
        ("headers: at most 20 are allowed", "headers"),
        ("filter: is not JSON", "filter"),
        ("secret: expected 8 to 256 visible ASCII characters", "secret"),
        ("the credentials of ep.1 were changed outside of the relay; restore its row, or delete the endpoint", None),
    ],
)
def test_only_the_fault_of_a_setting_has_a_field(fault: str, field: str | None) -> None:
    assert error_codes.parse_invalid_field(fault) == field
