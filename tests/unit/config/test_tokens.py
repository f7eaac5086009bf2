"""Web tokens must be secret references, long enough and distinct, and are never shown."""

from collections.abc import Callable
from pathlib import Path

import pytest

from relay.config import warnings
from relay.errors import ConfigError
from relay.model.multidb import WakeAddress
from tests.support.config_loading import Load

ONE, TWO = "0123456789abcdef0123456789", "fedcba98765432109876543210"
BOTH = "web: {port: 8080, admin_token: {env: ONE}, viewer_token: {env: TWO}}"


def test_there_are_no_tokens_by_default(loaded: Load) -> None:
    assert loaded("").resolved_tokens() == {}


def test_tokens_resolve_to_their_roles_and_are_hidden_from_repr(loaded: Load) -> None:
    settings = loaded(BOTH, ONE=ONE, TWO=TWO)
    assert settings.resolved_tokens() == {"admin": ONE, "viewer": TWO}
    assert ONE not in repr(settings)


def test_a_token_can_be_set_by_a_variable(loaded: Load) -> None:
    settings = loaded("", RELAY_WEB_ADMIN_TOKEN=ONE)
    assert settings.resolved_tokens() == {"admin": ONE}
    assert ONE not in repr(settings)


@pytest.mark.parametrize(
    ("one", "two", "says"),
    [
        ("short", TWO, "web.admin_token: env ONE: expected at least 20 visible ASCII characters"),
        (ONE, "ä" * 20, "web.viewer_token: env TWO: expected at least 20 visible ASCII characters"),
        ("", TWO, "web.admin_token: environment variable ONE is not set or empty"),
        (ONE, ONE, "web.viewer_token: is the same as web.admin_token"),
    ],
)
def test_unusable_token_is_rejected_and_not_shown(loaded: Load, one: str, two: str, says: str) -> None:
    settings = loaded(BOTH, ONE=one, TWO=two)
    with pytest.raises(ConfigError, match=says) as refused:
        settings.resolved_tokens()
    assert TWO not in str(refused.value)
    assert "short" not in str(refused.value)


def test_token_in_the_file_is_rejected_and_not_shown(refused: Callable[..., list[str]]) -> None:
    [line] = refused(f"web: {{admin_token: {ONE}}}")
    assert "web.admin_token: must be a secret reference" in line
    assert ONE not in line


def test_a_token_without_a_port_causes_a_warning(loaded: Load) -> None:
    destinations = "destinations: {a: {url: 'https://a.example', signed: false}}"
    text = f"{BOTH.replace('8080', '0')}\n{destinations}"
    assert "web.port is 0" in warnings(loaded(text, ONE=ONE, TWO=TWO))[0]
    assert warnings(loaded(text.replace("port: 0", "port: 8080"), ONE=ONE, TWO=TWO)) == []


def test_wake_token_has_no_role_and_is_hidden_from_repr(loaded: Load) -> None:
    settings = loaded("", RELAY_WEB_WAKE_TOKEN=ONE)
    assert (settings.resolved_wake_token(), settings.resolved_tokens()) == (ONE, {})
    assert ONE not in repr(settings)


def test_the_wake_token_can_be_in_a_file(loaded: Load, tmp_path: Path) -> None:
    (tmp_path / "token").write_text(f"{ONE}\n")
    assert loaded(f"web: {{wake_token: {{file: {tmp_path / 'token'}}}}}").resolved_wake_token() == ONE


@pytest.mark.parametrize("other", ["admin", "viewer", "endpoints"])
def test_wake_token_must_differ_from_every_other_token(loaded: Load, other: str) -> None:
    settings = loaded(f"web: {{{other}_token: {{env: ONE}}, wake_token: {{env: TWO}}}}", ONE=ONE, TWO=ONE)
    for resolved in (settings.resolved_tokens, settings.resolved_wake_token):
        with pytest.raises(ConfigError, match=f"web.wake_token: is the same as web.{other}_token"):
            resolved()


def test_short_wake_token_is_rejected(loaded: Load) -> None:
    with pytest.raises(ConfigError, match=r"web\.wake_token: env ONE: expected at least 20"):
        loaded("web: {wake_token: {env: ONE}}", ONE="short").resolved_wake_token()


def test_wake_token_in_the_file_is_rejected_and_not_shown(refused: Callable[..., list[str]]) -> None:
    [line] = refused(f"web: {{wake_token: {ONE}}}")
    assert "web.wake_token: must be a secret reference" in line
    assert ONE not in line


def test_a_wake_token_without_a_port_causes_a_warning(loaded: Load) -> None:
    settings = loaded("destinations: {a: {url: 'https://a.example', signed: false}}", RELAY_WEB_WAKE_TOKEN=ONE)
    assert "no wake request can arrive" in warnings(settings)[0]


@pytest.mark.parametrize("path", ["", "/", "/wake", "/wake/"])
def test_wake_url_may_end_with_the_wake_path(loaded: Load, path: str) -> None:
    settings = loaded("", RELAY_WEB_WAKE_TOKEN=ONE, RELAY_WEB_WAKE_URL=f"http://relay:8080/outbox{path}")
    assert settings.resolved_wake_address() == WakeAddress("http://relay:8080/outbox", ONE)
    assert ONE not in repr(settings.resolved_wake_address())


@pytest.mark.parametrize("url", ["relay:8080", "http://relay/?hunter2", "http://user:hunter2@relay"])
def test_invalid_wake_url_is_rejected_and_not_shown(refused: Callable[..., list[str]], url: str) -> None:
    [line] = refused(f"web: {{wake_url: '{url}', wake_token: {{env: ONE}}}}", ONE=ONE)
    assert ("web.wake_url: " in line, "hunter2" in line) == (True, False)


def test_wake_url_requires_a_wake_token(refused: Callable[..., list[str]]) -> None:
    [line] = refused("web: {wake_url: 'http://relay:8080'}")
    assert "web.wake_url: needs web.wake_token" in line


def test_wake_url_does_not_require_other_tokens_or_a_web_port(loaded: Load) -> None:
    web = "web: {wake_url: 'http://relay', wake_token: {env: ONE}, endpoints_token: {env: UNSET}}"
    settings = loaded(f"{web}\ndestinations: {{a: {{url: 'https://a.example', signed: false}}}}", ONE=ONE)
    assert settings.resolved_wake_address() == WakeAddress("http://relay", ONE)
    assert [each for each in warnings(settings) if "wake" in each] == []
