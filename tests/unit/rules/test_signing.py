"""Standard Webhooks signatures, checked against the reference library, and the parsing of signing secrets."""

import base64
import contextlib
import hashlib
import hmac
import time

import pytest
from hypothesis import given
from hypothesis import strategies as st
from standardwebhooks.webhooks import Webhook, WebhookVerificationError

from relay.model.destination import Signature
from relay.rules.requests.signing import hmac_headers, secret_bytes, signature

SPEC_SECRET = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"

secrets = st.binary(min_size=24, max_size=64)
keys = st.from_regex(r"[!-+/-~\-]{1,255}", fullmatch=True)


def whsec(secret: bytes) -> str:
    return "whsec_" + base64.b64encode(secret).decode()


def test_signature_matches_the_standard_webhooks_example() -> None:
    signed = signature([secret_bytes(SPEC_SECRET)], "msg_p5jXN8AQM9LWM0D4loKWxJek", 1614265330, b'{"test": 2432232314}')
    assert signed == "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="


@given(secrets, keys, st.text())
def test_standard_webhooks_library_verifies_any_text_body(secret: bytes, key: str, body: str) -> None:
    timestamp_s = int(time.time())
    sent = {
        "webhook-id": key,
        "webhook-timestamp": str(timestamp_s),
        "webhook-signature": signature([secret], key, timestamp_s, body.encode()),
    }
    Webhook(whsec(secret)).verify(body.encode(), sent, json_parse=False)


def test_standard_webhooks_library_verifies_a_body_with_an_emoji() -> None:
    timestamp_s = int(time.time())
    body = '{"mood": "🦄 \\u0000"}'.encode()
    sent = {
        "webhook-id": "k",
        "webhook-timestamp": str(timestamp_s),
        "webhook-signature": signature([b"s" * 24], "k", timestamp_s, body),
    }
    assert Webhook(whsec(b"s" * 24)).verify(body, sent) == {"mood": "🦄 \x00"}


@given(secrets, keys, st.integers(0, 2**40), st.binary())
def test_signed_content_is_id_timestamp_and_body(secret: bytes, key: str, timestamp_s: int, body: bytes) -> None:
    digest = hmac.new(secret, f"{key}.{timestamp_s}.".encode() + body, hashlib.sha256).digest()
    assert signature([secret], key, timestamp_s, body) == "v1," + base64.b64encode(digest).decode()


def test_old_and_new_secrets_both_verify_during_a_rotation() -> None:
    timestamp_s = int(time.time())
    old, new, other = b"o" * 24, b"n" * 32, b"x" * 64
    sent = {
        "webhook-id": "k",
        "webhook-timestamp": str(timestamp_s),
        "webhook-signature": signature([new, old], "k", timestamp_s, b"{}"),
    }
    assert sent["webhook-signature"].count("v1,") == 2
    Webhook(whsec(old)).verify(b"{}", sent)
    Webhook(whsec(new)).verify(b"{}", sent)
    with pytest.raises(WebhookVerificationError):
        Webhook(whsec(other)).verify(b"{}", sent)


@given(secrets)
def test_base64_padding_of_a_secret_is_optional(secret: bytes) -> None:
    assert secret_bytes(whsec(secret)) == secret
    assert secret_bytes(whsec(secret).rstrip("=")) == secret


@pytest.mark.parametrize(
    ("text", "fault"),
    [
        ("", "starts with whsec_"),
        ("MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw", "starts with whsec_"),
        ("WHSEC_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw", "starts with whsec_"),
        ("whsec_", "has 0 bytes"),
        ("whsec_c2hvcnQ=", "has 5 bytes"),
        (whsec(b"x" * 23), "has 23 bytes"),
        (whsec(b"x" * 65), "has 65 bytes"),
        (SPEC_SECRET + "\n", "not base64"),
        ("whsec_not base64 at all, really not", "not base64"),
        (SPEC_SECRET.replace("8", "-"), "not base64"),
        (SPEC_SECRET.replace("8", "é"), "not base64"),
        (SPEC_SECRET + "A", "not base64"),
    ],
)
def test_invalid_secret_is_rejected_without_being_quoted(text: str, fault: str) -> None:
    with pytest.raises(ValueError, match=fault) as raised:
        secret_bytes(text)
    value = text.removeprefix("whsec_")
    assert not value or value not in str(raised.value)


@given(st.text())
def test_parsing_any_text_returns_a_valid_secret_or_raises_value_error(text: str) -> None:
    with contextlib.suppress(ValueError):
        assert 24 <= len(secret_bytes("whsec_" + text)) <= 64


def test_signature_setting_without_a_header_name_adds_no_hmac_header() -> None:
    assert list(hmac_headers(Signature(None, b"secret", timestamp_header="X-Time"), "key", 1, b"{}")) == []
