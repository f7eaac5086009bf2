"""Token roles, sessions, and rate limiting of failed authentication."""

import pytest

from relay.model.destination import Role
from relay.web.admin.access import (
    AUTH_FAILURE_WINDOW_S,
    MAX_AUTH_FAILURES,
    SESSION_TTL_S,
    Authenticator,
    AuthLimiter,
    has_role,
)

TOKENS: dict[Role, str] = {"admin": "admin-token-0123456789", "viewer": "viewer-token-0123456789"}


class Clock:
    """A clock that advances only when a test sets it."""

    now_s = 1_000_000.0

    def __call__(self) -> float:
        """Replaces time.time and time.monotonic."""
        return self.now_s


def test_only_a_known_token_has_a_role() -> None:
    access = Authenticator(TOKENS)
    assert [access.token_role(token) for token in (*TOKENS.values(), "", "admin-token-012345678", "ädmin")] == [
        "admin", "viewer", None, None, None,
    ]  # fmt: skip


def test_admin_role_includes_the_viewer_role() -> None:
    may_do = {(has, wants): has_role(has, wants) for has in ("admin", "viewer", None) for wants in ("admin", "viewer")}
    assert [pair for pair, allowed in may_do.items() if allowed] == [
        ("admin", "admin"), ("admin", "viewer"), ("viewer", "viewer"),
    ]  # fmt: skip


def test_replicas_with_the_same_tokens_share_sessions() -> None:
    session, cookie = Authenticator(TOKENS).start_session("admin", "Ada")
    assert Authenticator(TOKENS).read_session(cookie) == session
    assert session.actor == "Ada (admin token)"


@pytest.mark.parametrize("changed", ["admin", "viewer"])
def test_changing_a_token_ends_every_session(changed: Role) -> None:
    _, cookie = Authenticator(TOKENS).start_session("admin")
    assert Authenticator({**TOKENS, changed: "another-token-0123456789"}).read_session(cookie) is None


def test_tampered_session_cookie_is_rejected() -> None:
    access = Authenticator(TOKENS)
    _, cookie = access.start_session("viewer", "Ada")
    # The last character of base64 can contain unused bits.
    for place in range(len(cookie) - 2):
        touched = cookie[:place] + ("A" if cookie[place] != "A" else "B") + cookie[place + 1 :]
        assert access.read_session(touched) is None, place


@pytest.mark.parametrize("cookie", ["", ".", "a", "a.b", "a.b.c", "ä.ö", "=.=", "W10=.W10="])
def test_malformed_session_cookie_is_rejected(cookie: str) -> None:
    assert Authenticator(TOKENS).read_session(cookie) is None


def test_session_expires_after_eight_hours() -> None:
    clock = Clock()
    access = Authenticator(TOKENS, clock)
    _, cookie = access.start_session("admin")
    clock.now_s += SESSION_TTL_S - 1
    assert access.read_session(cookie)
    clock.now_s += 1
    assert access.read_session(cookie) is None


def test_form_token_is_valid_for_one_session_only() -> None:
    access = Authenticator(TOKENS)
    (one, _), (two, cookie) = access.start_session("admin"), access.start_session("admin")
    assert access.is_valid_form_token(one, access.form_token(one))
    for other in (access.form_token(two), "", cookie, "ä"):
        assert not access.is_valid_form_token(one, other)


def test_repeated_auth_failures_temporarily_block_only_that_ip_address() -> None:
    clock = Clock()
    guesses = AuthLimiter(clock)
    for _ in range(MAX_AUTH_FAILURES):
        assert guesses.wait_s("10.0.0.1") == 0
        guesses.record_failure("10.0.0.1")
    clock.now_s += 20
    assert guesses.wait_s("10.0.0.1") == AUTH_FAILURE_WINDOW_S - 20
    assert guesses.wait_s("10.0.0.2") == 0
    clock.now_s += 40
    assert guesses.wait_s("10.0.0.1") == 0
    guesses.record_failure("10.0.0.1")
    assert guesses.wait_s("10.0.0.1") == 0


def test_auth_failures_are_tracked_for_at_most_1000_ip_addresses() -> None:
    guesses = AuthLimiter(Clock())
    for number in range(3_000):
        guesses.record_failure(f"10.0.{number // 256}.{number % 256}")
    assert len(guesses._wrong) == 1_000
