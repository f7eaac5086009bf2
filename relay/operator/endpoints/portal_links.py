"""The links to the portal, and the sessions that they open."""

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

#: How long a row outlasts its session, so that a page which was left open still leads to its link's `return_url`.
SESSION_RETENTION_S = 86_400.0
_BATCH = 1_000
_LONGEST_NAME = 80


@dataclass(frozen=True, slots=True)
class PortalLink:
    """A link that works once, until `expires_at`."""

    url: str = field(repr=False)
    expires_at: datetime


@dataclass(frozen=True, slots=True)
class PortalRevocation:
    """How many valid links and sessions of a tenant were ended."""

    revoked: int


@dataclass(frozen=True, slots=True)
class Session:
    """What a browser may do. `name` is the session's part of URLs, and no secret. `now` is the database's time."""

    name: str
    tenant: str
    read_only: bool
    actor: str
    label: str | None
    return_url: str | None
    expired: bool
    now: datetime


class OpenResult(NamedTuple):
    """The result of using a link. `token` is that of the new session, or None if the link is used or has expired."""

    name: str
    token: str | None
    return_url: str | None


class PortalSessions:
    """Stores the hashes of tokens, so every process with the same database and keys accepts a session.

    `database` is the name of the database to which `pool` leads, or "" for a single one. Each token carries it.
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
        """Returns a new link for a tenant. `by` names its user in the audit log. Raises InvalidFieldError."""
        check_tenant(tenant)
        for name, text in (("by", by), ("label", label)):
            if text is not None and not (0 < len(text) <= _LONGEST_NAME and text.isprintable()):
                raise InvalidFieldError(name, f"expected 1 to {_LONGEST_NAME} printable characters")
        if theme not in THEMES:
            raise InvalidFieldError("theme", "expected auto, light or dark")
        try:
            return_url = None if return_url is None else validate_return_url(return_url)
        except ValueError as error:
            raise InvalidFieldError("return_url", str(error)) from None
        actor = f"{by} (portal)" if by else "portal"
        session = {"tenant": tenant, "read_only": read_only, "actor": actor, "label": label, "return_url": return_url}
        return await self._link(session, look=Appearance(theme, hide_header).text)

    async def create_operator_link(self, tenant: str, endpoint: str, *, actor: str, why: str | None) -> PortalLink:
        """Returns a read-only link for an operator, who came from the page of `endpoint`. Raises InvalidFieldError.

        A read-only session changes nothing, and so leaves no other trace in the audit log.
        """
        check_text(why=why)
        detail = as_jsonb({"tenant": tenant, "read_only": True} | ({"why": why} if why else {}))
        operation = {"actor": actor, "verb": "portal open", "job_id": None, "destination": endpoint, "detail": detail}
        session = {"tenant": tenant, "read_only": True, "actor": actor, "label": None, "return_url": None}
        return await self._link(session, ("operation", operation))

    async def _link(self, session: Parameters, *also: tuple[str, Parameters], look: str = "") -> PortalLink:
        token = self._keys.token(self._database)
        parameters = {**session, "link_hash": _hash(token), "link_s": self._policy.link_s}
        [stored], *_ = await self._pool.transact(("portal_link", parameters), *also)
        query = f"?look={look}" if look else ""
        # Browsers send a fragment to no server, so the token is in no access log and in no Referer.
        return PortalLink(f"{self._policy.url}/open{query}#{token}", stored.expires_at)

    async def open(self, link_token: str) -> OpenResult:
        """Uses a link."""
        link_hash, token = _hash(link_token), self._keys.token(self._database)
        parameters = {"link_hash": link_hash, "session_hash": _hash(token), "session_s": self._policy.session_s}
        [found] = await self._pool.transact(("portal_open", parameters))
        opened, return_url = found[0] if found else (False, None)
        return OpenResult(_name(link_hash), token if opened else None, return_url)

    async def find(self, token: str) -> Session | None:
        """Returns the session of a token, which may have expired; None if it is revoked or forgotten."""
        [found] = await self._pool.transact(("portal_session", {"session_hash": _hash(token)}))
        return next((row.into(Session, name=_name(row.link_hash)) for row in found), None)

    async def revoke(self, tenant: str, *, actor: str, why: str | None = None) -> PortalRevocation:
        """Ends all links and sessions of a tenant. Raises InvalidFieldError."""
        check_tenant(tenant)
        check_text(why=why)
        detail = as_jsonb({"tenant": tenant} | ({"why": why} if why else {}))
        operation = {"actor": actor, "verb": "portal revoke", "job_id": None, "destination": None, "detail": detail}
        [found], _ = await self._pool.transact(("portal_revoke", {"tenant": tenant}), ("operation", operation))
        return PortalRevocation(found.revoked)


async def prune_sessions(pool: Database) -> None:
    """Deletes the rows that are no longer needed, in small transactions."""
    deleted = _BATCH
    while deleted == _BATCH:
        [[(deleted,)]] = await pool.transact(("portal_prune", {"age_s": SESSION_RETENTION_S, "limit": _BATCH}))


def _hash(token: str) -> bytes:
    return hashlib.sha256(token.encode()).digest()


def _name(link_hash: bytes) -> str:
    return link_hash[:8].hex()
