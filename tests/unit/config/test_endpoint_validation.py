"""Validation of the endpoint fields that tenants enter. Validation opens no connections and makes no DNS lookups."""

from collections.abc import Callable

import pytest

from relay.endpoints.validation import validate_filter, validate_headers, validate_secret, validate_url
from relay.errors import InvalidFieldError
from relay.model.endpoints import EndpointPolicy
from tests.support.config_loading import Load
from tests.unit.config.snippets import load_policy


@pytest.fixture
def policy(loaded: Load) -> EndpointPolicy:
    return load_policy(loaded, {"signatures": [{"header": "X-Sig", "timestamp_header": "X-At", "id_header": "X-Id"}]})


def assert_refused(field: str, check: Callable[[], object]) -> None:
    """Asserts that `check` rejects `field` without echoing the input. Tests mark sensitive input with `hunter2`."""
    with pytest.raises(InvalidFieldError, match=f"^{field}: ") as refused:
        check()
    assert refused.value.field == field
    assert "hunter2" not in str(refused.value)


@pytest.mark.parametrize(
    ("entered", "stored"),
    [
        ("https://acme.example", "https://acme.example/"),
        ("https://acme.example:8443/a?b=c", "https://acme.example:8443/a?b=c"),
        ("https://bücher.example/%C3%A9", "https://xn--bcher-kva.example/%C3%A9"),
    ],
)
def test_a_url_is_stored_in_ascii_and_with_a_path(policy: EndpointPolicy, entered: str, stored: str) -> None:
    assert validate_url(entered, policy) == stored


@pytest.mark.parametrize(
    "start",
    [
        "",
        "acme.example",
        "ftp://acme.example",
        "http://acme.example",
        "https://",
        "https://a:hunter2@acme.example",
        "https://acme.example:0",
        "https://acme.example:99999",
        "https://acme .example",
        "https://acme.example/\r\n",
        "https://127.0.0.1",
        "https://10.0.0.1",
        "https://[::1]",
        "https://[::ffff:10.0.0.1]",
        "https://2130706433",
        "https://acme.example/" + "x" * 2048,
        "https://acme.example/" + '"' * 1000,  # too long once it is percent-encoded
    ],
    ids=lambda start: start[:40],
)
def test_invalid_or_private_url_is_rejected(policy: EndpointPolicy, start: str) -> None:
    assert_refused("url", lambda: validate_url(f"{start}/hunter2?hunter2", policy))


def test_the_operator_can_allow_http_and_a_private_network(loaded: Load) -> None:
    policy = load_policy(loaded, {"insecure_http": True, "egress": ["10.0.0.0/8"]})
    assert validate_url("http://10.0.0.1/hooks", policy) == "http://10.0.0.1/hooks"
    assert_refused("url", lambda: validate_url("http://192.168.0.1/hooks", policy))


def test_headers_keep_their_order(policy: EndpointPolicy) -> None:
    assert validate_headers({"B": "1", "Authorization": "a b"}, policy) == (("B", "1"), ("Authorization", "a b"))


@pytest.mark.parametrize(
    "headers",
    [
        *({name: "hunter2"} for name in ("Host", "Relay-Tenant", "webhook-id", "a b", "x-sig", "x-at", "x-id")),
        {"A": "hunter2\r\nB: c"},
        {"A": "hunter2", "a": "hunter2"},
        {"A": "hunter2" * 1200},
        {f"A{number}": "hunter2" for number in range(21)},
    ],
)
def test_invalid_headers_are_rejected(policy: EndpointPolicy, headers: dict[str, str]) -> None:
    assert_refused("headers", lambda: validate_headers(headers, policy))


@pytest.mark.parametrize("secret", ["whsec_" + "QUJD" * 8, "whsec_" + "0f" * 32, "any-text!"])
def test_secret_from_another_webhook_sender_is_accepted_unchanged(secret: str) -> None:
    assert validate_secret(secret) == secret


@pytest.mark.parametrize(
    "secret", ["hunter2", "hunter2 x", "hunter2é", "hunter2" * 40, "whsec_hunter2!", "whsk_hunter2"]
)
def test_unusable_secret_is_rejected(secret: str) -> None:
    assert_refused("secret", lambda: validate_secret(secret))


@pytest.mark.parametrize("text", ["", "{", "[]", '{"path": "$.a", "above": 1}', "[" * 100_000], ids=lambda t: t[:30])
def test_invalid_filter_is_rejected(text: str) -> None:
    assert_refused("filter", lambda: validate_filter(text))
