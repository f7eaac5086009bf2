"""Single-use login links for the tenant portal, and the sessions created from them."""

import hashlib
from dataclasses import dataclass, field
from datetime import datetime
from typing import NamedTuple

from relay.config.portal import validate_return_url
from relay.config.portal_keys import PortalKeys
from relay.database.connection.pool import Database
from relay.database.statements import Parameters, as_jsonb
from relay.endpoints.scope import check_tenant, check_text
from relay.errors import InvalidFieldError
from relay.model.portal import THEMES, Appearance, PortalPolicy

#: How long an expired session's row is kept, so that a page left open can still send the user to `return_url`.
SESSION_RETENTION_S = 86_400.0
_PRUNE_BATCH_SIZE = 1_000
_MAX_NAME_LENGTH = 80


@dataclass(frozen=True, slots=True)
class PortalLink:
    """A single-use login link for the portal, valid until `expires_at`."""

    url: str = field(repr=False)
    expires_at: datetime


@dataclass(frozen=True, slots=True)
class PortalRevocation:
    """The number of a tenant's valid links and sessions that were revoked."""

    revoked: int


@dataclass(frozen=True, slots=True)
class Session:
    """A portal session. `name` identifies the session in URLs and is not secret. `now` is the database's time."""

    name: str
    tenant: str
    read_only: bool
    actor: str
    label: str | None
    return_url: str | None
    expired: bool
    now: datetime


class OpenResult(NamedTuple):
    """The result of opening a link. `token` is the new session's token, or None if the link is used or expired."""

    name: str
    token: str | None
    return_url: str | None


class PortalSessions:
    """Manages portal links and sessions.

    Token hashes are stored in the database, so any process with the same database and keys accepts a session.
    `database` is the name of the database that `pool` connects to, or "" in single-database mode. Every token includes
    that name.
    """

    def __init__(self, pool: Database, policy: PortalPolicy, keys: PortalKeys, database: str = "") -> None:
        self._pool = pool
        self._database = database
        self._policy = policy
        self._keys = keys

    async def create_link(
        self,
        tenant: str,
        *,
        read_only: bool = False,
        by: str | None = None,
        label: str | None = None,
        return_url: str | None = None,
        theme: str = "auto",
        hide_header: bool = False,
    ) -> PortalLink:
        """Creates a login link for a tenant. `by` identifies the user in the audit log. Raises InvalidFieldError."""
        check_tenant(tenant)
        for name, text in (("by", by), ("label", label)):
            if text is not None and not (0 < len(text) <= _MAX_NAME_LENGTH and text.isprintable()):
                raise InvalidFieldError(name, f"expected 1 to {_MAX_NAME_LENGTH} printable characters")
        if theme not in THEMES:
            raise InvalidFieldError("theme", "expected auto, light or dark")
        try:
            return_url = None if return_url is None else validate_return_url(return_url)
        except ValueError as error:
            raise InvalidFieldError("return_url", str(error)) from None
        actor = f"{by} (portal)" if by else "portal"
        session = {"tenant": tenant, "read_only": read_only, "actor": actor, "label": label, "return_url": return_url}
        return await self._store_link(session, look=Appearance(theme, hide_header).text)

    async def create_operator_link(self, tenant: str, endpoint: str, *, actor: str, why: str | None) -> PortalLink:
        """Creates a read-only link for an operator who is viewing `endpoint` in the dashboard.

        The link's creation is audited, because a read-only session leaves no other trace in the audit log. Raises
        InvalidFieldError.
        """
        check_text(why=why)
        detail = as_jsonb({"tenant": tenant, "read_only": True} | ({"why": why} if why else {}))
        operation = {"actor": actor, "verb": "portal open", "job_id": None, "destination": endpoint, "detail": detail}
        session = {"tenant": tenant, "read_only": True, "actor": actor, "label": None, "return_url": None}
        return await self._store_link(session, ("operation", operation))

    async def _store_link(
        self, session: Parameters, *extra_statements: tuple[str, Parameters], look: str = ""
    ) -> PortalLink:
        token = self._keys.token(self._database)
        parameters = {**session, "link_hash": _hash(token), "link_s": self._policy.link_s}
        [stored], *_ = await self._pool.transact(("portal_link", parameters), *extra_statements)
        query = f"?look={look}" if look else ""
        # Browsers never send the URL fragment to a server, which keeps the token out of access logs and Referer.
        return PortalLink(f"{self._policy.url}/open{query}#{token}", stored.expires_at)

    async def open(self, link_token: str) -> OpenResult:
        """Exchanges a single-use link token for a new session."""
        link_hash, token = _hash(link_token), self._keys.token(self._database)
        parameters = {"link_hash": link_hash, "session_hash": _hash(token), "session_s": self._policy.session_s}
        [rows] = await self._pool.transact(("portal_open", parameters))
        opened, return_url = rows[0] if rows else (False, None)
        return OpenResult(_session_name(link_hash), token if opened else None, return_url)

    async def find(self, token: str) -> Session | None:
        """Returns the token's session, even if it has expired. Returns None if it is unknown, revoked or pruned."""
        [rows] = await self._pool.transact(("portal_session", {"session_hash": _hash(token)}))
        return next((row.into(Session, name=_session_name(row.link_hash)) for row in rows), None)

    async def revoke(self, tenant: str, *, actor: str, why: str | None = None) -> PortalRevocation:
        """Revokes all links and sessions of a tenant. Raises InvalidFieldError."""
        check_tenant(tenant)
        check_text(why=why)
        detail = as_jsonb({"tenant": tenant} | ({"why": why} if why else {}))
        operation = {"actor": actor, "verb": "portal revoke", "job_id": None, "destination": None, "detail": detail}
        [result], _ = await self._pool.transact(("portal_revoke", {"tenant": tenant}), ("operation", operation))
        return PortalRevocation(result.revoked)


async def prune_sessions(pool: Database) -> None:
    """Deletes the links and sessions that expired more than SESSION_RETENTION_S ago, in small transactions."""
    deleted = _PRUNE_BATCH_SIZE
    while deleted == _PRUNE_BATCH_SIZE:
        [[(deleted,)]] = await pool.transact(
            ("portal_prune", {"age_s": SESSION_RETENTION_S, "limit": _PRUNE_BATCH_SIZE})
        )


def _hash(token: str) -> bytes:
    return hashlib.sha256(token.encode()).digest()


def _session_name(link_hash: bytes) -> str:
    return link_hash[:8].hex()
