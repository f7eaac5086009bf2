"""Tokens, roles, browser sessions, and a limit on wrong tokens.

A session is stored only in its cookie: role, name, expiry and a nonce, signed with a key derived from the tokens. So
every replica with the same tokens accepts it, and changing a token ends every session.
"""

import base64
import binascii
import hashlib
import hmac
import json
import secrets
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from relay.model.destination import Role
from relay.rules.access.egress import in_networks

SESSION_TTL_S = 8 * 3600
# How many wrong tokens an address may send in a minute, and how many addresses are remembered.
MAX_AUTH_FAILURES = 10
AUTH_FAILURE_WINDOW_S = 60.0
_ADDRESSES = 1_000
_NAME_LENGTH = 80


@dataclass(frozen=True, slots=True)
class Session:
    """A browser session. `role` is None before the login; `name` is the name given at the login, unverified.

    `user` is the name from a trusted proxy, which takes precedence. It is not in the cookie.
    """

    role: Role | None
    name: str
    expires_s: int
    nonce: str
    user: str | None = None

    @property
    def actor(self) -> str:
        """The name for the audit log."""
        return format_actor(self.role, self.name, self.user)


@dataclass(frozen=True, slots=True)
class ProxyAuth:
    """Proxies with single sign-on: the header in which they name the user, if they do, and their networks."""

    header: str | None = None
    proxies: tuple[str, ...] = ()

    def user(self, address: str, values: Sequence[str]) -> str | None:
        """Returns the name in the header's `values`; None if the request does not come from such a proxy.

        Raises ValueError for several values: the client may have sent one of them.
        """
        if not values or not in_networks(address, self.proxies):
            return None
        if len(values) > 1:
            raise ValueError(f"{self.header}: more than one; the proxy must replace the client's")
        return sanitize_name(values[0].encode("latin-1").decode("utf-8", "replace")) or None


def sanitize_name(text: str) -> str:
    """Returns a name on one line, without control characters, for the audit log."""
    return "".join(each for each in " ".join(text.split()) if each.isprintable())[:_NAME_LENGTH]


def format_actor(role: Role | None, name: str, user: str | None = None) -> str:
    """Returns the name for the audit log, and the token used.

    `name` was given by a person, and is not verified. `user` comes from a trusted proxy, and is marked as such.
    """
    if user is not None:
        return f"{user} ({role} token, named by the proxy)"
    return f"{name} ({role} token)" if name else f"{role} token"


def has_role(role: Role | None, wanted: Role) -> bool:
    """Whether `role` includes `wanted`. The admin role includes the others."""
    return role in ("admin", wanted)


class Authenticator:
    """Checks tokens, and signs sessions and forms. `tokens` has at least one token, by role.

    `now_s` returns Unix time, so that an expiry means the same on every replica.
    """

    def __init__(self, tokens: Mapping[Role, str], now_s: Callable[[], float] = time.time) -> None:
        self._tokens = {role: token.encode() for role, token in tokens.items()}
        # The token for endpoints starts no session, so changing it ends none.
        self._with_sessions = {role: token for role, token in tokens.items() if role != "endpoints"}
        text = json.dumps(sorted(self._with_sessions.items())).encode()
        self._key = hmac.digest(text, b"outbox-relay session", hashlib.sha256)
        self._now_s = now_s

    def token_role(self, token: str) -> Role | None:
        """Returns the role of a token, or None. Compares with every token in constant time."""
        offered = token.encode()
        found = [role for role, known in self._tokens.items() if hmac.compare_digest(offered, known)]
        return found[0] if found else None

    def start_session(self, role: Role | None, name: str = "") -> tuple[Session, str]:
        """Returns a new session, with a new nonce, and its cookie."""
        session = Session(role, name, int(self._now_s()) + SESSION_TTL_S, secrets.token_urlsafe(16))
        content = json.dumps([role, name, session.expires_s, session.nonce]).encode()
        return session, f"{_text(content)}.{_text(self._sign(b'cookie', content))}"

    def read_session(self, cookie: str) -> Session | None:
        """Returns the session of a cookie; None if the signature is wrong or the session has expired."""
        content, signature = (_bytes(part) for part in (*cookie.split("."), "", "")[:2])
        if not self._with_sessions or not hmac.compare_digest(self._sign(b"cookie", content), signature):
            return None
        session = Session(*json.loads(content))
        # Whoever has all tokens can compute the key, and must not get a role that has no token.
        is_possible = session.role is None or session.role in self._with_sessions
        return session if is_possible and session.expires_s > self._now_s() else None

    def form_token(self, session: Session) -> str:
        """Returns the CSRF token of the session's forms. Other sites can neither read nor compute it."""
        return _text(self._sign(b"form", session.nonce.encode()))

    def is_valid_form_token(self, session: Session, token: str) -> bool:
        """Whether `token` is the CSRF token of this session."""
        return hmac.compare_digest(self.form_token(session).encode(), token.encode())

    def _sign(self, purpose: bytes, content: bytes) -> bytes:
        return hmac.digest(self._key, purpose + b"\0" + content, hashlib.sha256)


class AuthLimiter:
    """Counts wrong tokens by client address, on this replica. All clients of one proxy share an address."""

    def __init__(self, clock_s: Callable[[], float] = time.monotonic) -> None:
        self._clock_s = clock_s
        self._wrong: dict[str, tuple[float, int]] = {}

    def wait_s(self, address: str) -> float:
        """Returns for how many seconds tokens from this address are still refused; 0 if they are accepted."""
        since_s, wrong = self._wrong.get(address, (0.0, 0))
        left_s = since_s + AUTH_FAILURE_WINDOW_S - self._clock_s()
        return left_s if wrong >= MAX_AUTH_FAILURES and left_s > 0 else 0.0

    def record_failure(self, address: str) -> None:
        """Counts a wrong token from this address."""
        now_s = self._clock_s()
        since_s, wrong = self._wrong.pop(address, (now_s, 0))
        if now_s - since_s >= AUTH_FAILURE_WINDOW_S:
            since_s, wrong = now_s, 0
        while len(self._wrong) >= _ADDRESSES:
            del self._wrong[next(iter(self._wrong))]
        self._wrong[address] = since_s, wrong + 1


def _text(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode()


def _bytes(text: str) -> bytes:
    try:
        return base64.urlsafe_b64decode(text)
    except (binascii.Error, ValueError):
        return b""
