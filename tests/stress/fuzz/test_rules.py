"""Fuzz the pure parsing and validation functions: any text gives a valid result or the documented error."""

import math
import re
from contextlib import suppress
from datetime import datetime, timedelta

from hypothesis import given
from hypothesis import strategies as st

from relay.model.delivery import ErrorClass, RequestError, Response
from relay.rules.access import egress
from relay.rules.outcomes.classify import classify, parse_retry_after, requested_wait_s
from relay.rules.requests.headers import header_error, valid_traceparent, valid_tracestate
from relay.rules.requests.signing import secret_bytes
from relay.text.times import parse_time
from tests.stress.fuzz.common import Fuzz, count_outcome, texts

_DIGITS = st.from_regex(r"[0-9]{1,12}", fullmatch=True)
_DATES = st.from_regex(
    r"(Mon|Tuesday|Sun), ?[0-3][0-9][ -](Jan|Feb|Xxx)[ -][0-9]{2,4} [0-2][0-9]:[0-6][0-9]:[0-6][0-9] (GMT|UTC)",
    fullmatch=True,
)
_AGES = st.from_regex(r"[0-9]{1,7}[smhdw]", fullmatch=True)
_HOSTS = st.from_regex(r"[0-9a-fx:.\[\]%]{1,30}", fullmatch=True)
_TRACES = st.from_regex(r"[0-9a-f]{2}-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f]{2}(-x)?", fullmatch=True)
_text = st.one_of(texts, _DIGITS, _DATES, _AGES, _HOSTS, _TRACES, st.datetimes().map(str))
_now = st.floats(0, 4e9)


def _retry_after(text: str, now_epoch_s: float) -> None:
    wait_s = parse_retry_after(text, now_epoch_s)
    assert wait_s is None or (wait_s >= 0 and math.isfinite(wait_s))


def _outcome(text: str, now_epoch_s: float) -> None:
    for status in (101, 302, 410, 429, 503, 599, 999):
        result = Response(
            status, {"location": text, "retry-after": text, "date": text}, text.encode("utf-8", "replace")
        )
        _one_line(getattr(classify(result, frozenset({599}), now_epoch_s), "detail", ""))
        wait_s = requested_wait_s(result, now_epoch_s)
        assert wait_s is None or (wait_s >= 0 and math.isfinite(wait_s))
    _one_line(getattr(classify(RequestError(ErrorClass.READ, text), frozenset(), now_epoch_s), "detail", ""))


def _one_line(detail: str) -> None:
    assert detail.isprintable()
    assert len(detail) <= 500
    detail.encode()


def _moment(text: str, _: float) -> None:
    with suppress(ValueError):
        assert isinstance(parse_time(text), datetime | timedelta)


def _header(text: str, _: float) -> None:
    if header_error("X-A", text) is None:
        assert re.fullmatch(r"[\t -~]*", text)
    if header_error(text, "x") is None:
        assert re.fullmatch(r"[!-~]+", text)
        assert ":" not in text


def _traces(text: str, _: float) -> None:
    if valid_traceparent(text) or valid_tracestate(text):
        assert re.fullmatch(r"[\t -~]*", text)


def _secret(text: str, _: float) -> None:
    message = ""
    try:
        assert 24 <= len(secret_bytes("whsec_" + text)) <= 64
    except ValueError as error:
        message = str(error)
    assert len(text) < 12 or text not in message


def _host(text: str, _: float) -> None:
    assert isinstance(egress.host_error(text), str | None)
    host = egress.canonical_host(text)
    if egress.is_address(host):
        for policy in ("any", "public", ("10.0.0.0/8", "::1/128")):
            assert isinstance(egress.address_error(host, policy), str | None)


RULES = {
    "waits": _retry_after, "outcomes": _outcome, "moments": _moment, "headers": _header, "traces": _traces,
    "secrets": _secret, "hosts": _host,
}  # fmt: skip


def test_parsers_return_a_valid_result_or_their_documented_error(fuzz: Fuzz) -> None:
    @given(_text, _now)
    def check(text: str, now_epoch_s: float) -> None:
        # Also try the text doubled and halved, because nearly valid input finds more bugs than random input.
        half = len(text) // 2
        for each in (text, text + text, text[:half], text[half:]):
            for name, rule in RULES.items():
                count_outcome(name)
                rule(each, now_epoch_s)

    fuzz(check, share=0.44, each=4 * len(RULES))
