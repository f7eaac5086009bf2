"""Opens a connection with a token of the cloud's identity as its password."""

import asyncio
import functools
import math
import random
import threading
import traceback
from collections.abc import Awaitable, Callable
from dataclasses import asdict, dataclass
from typing import Any

import psycopg
from psycopg import errors
from psycopg.conninfo import conninfo_to_dict, make_conninfo
from psycopg.pq import Conninfo

from relay.database.connection.errors import NoTokenError, is_login_rejected
from relay.database.connection.hosts import C, race_connections
from relay.database.connection.system_roots import with_system_roots
from relay.database.connection.tokens import TokenCache
from relay.errors import ConfigError
from relay.identity.aws import Aws
from relay.identity.azure import Azure
from relay.identity.errors import IdentityError
from relay.identity.google import Google
from relay.identity.token import Token
from relay.model.database_identity import DatabaseIdentity, IdentityDsn
from relay.rules.access import token_login
from relay.rules.access.token_login import Server

# The host, port and user to which a token is bound; None if it is valid at every server.
_Key = tuple[str, int, str] | None


class _TokenCaches:
    """The process's tokens. All pools, listeners and commands share them."""

    def __init__(self) -> None:
        #: Gets the name of a provider that begins to fail, and the reason. Called in another thread.
        self.on_error: Callable[[str, str], None] = lambda _provider, _why: None
        self._lock = threading.Lock()
        self._tokens: dict[tuple[DatabaseIdentity, str], TokenCache[_Key]] = {}

    def get(self, identity: DatabaseIdentity, realm: str) -> TokenCache[_Key]:
        """Returns the tokens of this identity and realm, creating their supply at first use.

        `realm` is the scope at Azure, and at AWS the region if the host has one.
        """
        with self._lock:
            if (identity, realm) not in self._tokens:
                report = functools.partial(self._report, identity.provider)
                fetcher = functools.partial(_fetcher, identity, realm)
                self._tokens[identity, realm] = TokenCache(identity.name, fetcher, report)
            return self._tokens[identity, realm]

    def _report(self, provider: str, why: str) -> None:
        self.on_error(provider, why)


TOKEN_CACHES = _TokenCaches()


def _fetcher(identity: DatabaseIdentity, realm: str) -> Callable[[_Key], Token]:
    if identity.provider == "aws":
        aws = Aws(realm, identity.role_arn)
        return lambda key: aws.database_token(*key)  # type: ignore[misc]  # see _token_source
    if identity.provider == "azure":
        azure = Azure(identity.client_id)
        return lambda _key: azure.token(realm)
    return lambda _key: Google().database_token()


@dataclass(frozen=True, slots=True)
class _TokenSource:
    """A server, and where its token comes from."""

    server: Server
    tokens: TokenCache[_Key]
    key: _Key


def _token_source(identity: DatabaseIdentity, server: Server) -> _TokenSource:
    if identity.provider == "google":
        return _TokenSource(server, TOKEN_CACHES.get(identity, ""), None)
    if identity.provider == "azure":
        return _TokenSource(server, TOKEN_CACHES.get(identity, token_login.azure_scope(server.host)), None)
    tokens = TOKEN_CACHES.get(identity, token_login.rds_region(server.host) or "")
    return _TokenSource(server, tokens, (server.host, int(server.port), server.user))


def token_servers(dsn: IdentityDsn) -> list[Server]:
    """Returns the servers that would get a token. Raises NoTokenError if one of them must not."""
    given = {name: str(value) for name, value in conninfo_to_dict(dsn).items()}
    defaults = {each.keyword.decode(): (each.val or b"").decode(errors="replace") for each in Conninfo.get_defaults()}
    try:
        found = token_login.parse_servers(dsn.identity.provider, given, defaults)
    except ConfigError as error:
        raise NoTokenError(str(error)) from None
    if (defaults | given).get("load_balance_hosts") == "random":
        random.shuffle(found)
    return found


async def _token(identity: DatabaseIdentity, source: _TokenSource) -> str:
    try:
        return await source.tokens.get(source.key, identity.wait_s)
    except IdentityError as error:
        raise NoTokenError(f"database.identity got no token from {identity.name}: {error}") from None


async def fetch_tokens(dsn: str) -> None:
    """Waits for the tokens that `dsn` needs, if any. Raises NoTokenError if none of its hosts has one.

    Call it before a time limit for the database begins, which would blame the database for a slow provider.
    """
    if not isinstance(dsn, IdentityDsn):
        return
    found, faults = token_servers(dsn), []
    for server in found:
        try:
            await _token(dsn.identity, _token_source(dsn.identity, server))
        except NoTokenError as error:
            faults.append(str(error))
    if len(faults) == len(found):
        raise NoTokenError(faults[0])


def needs_token(dsn: IdentityDsn) -> bool:
    """Whether a new connection would have to wait for the provider."""
    try:
        sources = [_token_source(dsn.identity, server) for server in token_servers(dsn)]
    except NoTokenError:
        return False
    return not all(source.tokens.has(source.key) for source in sources)


async def connect_with_token(dsn: IdentityDsn, connect: Callable[[str], Awaitable[C]], timeout_s: float) -> C:
    """Tries each host by itself, since libpq has one password and one sslmode for all of them.

    Raises NoTokenError, errors.InvalidPassword if a server refuses the token, or another psycopg.OperationalError.
    """
    identity = dsn.identity

    async def log_in(server: Server) -> C:
        source = _token_source(identity, server)
        token = await _token(identity, source)
        try:
            return await connect(make_conninfo(dsn, **asdict(server), password=token))
        except psycopg.OperationalError as error:
            # Only the text is kept: the driver's error has the password, and a server may quote what it was sent.
            why = " ".join(str(error).replace(token, "[token]").split())
            kind = errors.ConnectionTimeout if isinstance(error, errors.ConnectionTimeout) else psycopg.OperationalError
            traceback.clear_frames(error.__traceback__)
        if is_login_rejected(why):
            source.tokens.renew_rejected(source.key)
        raise kind(why)

    opened = await race_connections([functools.partial(log_in, server) for server in token_servers(dsn)], timeout_s)
    if not isinstance(opened, list):
        return opened
    # A host without a token does not keep the others from being tried: they may be in a region of AWS that works.
    untried = [str(each) for each in opened if isinstance(each, NoTokenError)]
    failures = [str(each) for each in opened if not isinstance(each, NoTokenError)]
    is_timeout = all(isinstance(each, NoTokenError | errors.ConnectionTimeout) for each in opened)
    text = "; ".join([*dict.fromkeys(untried), *failures])
    if not failures:
        raise NoTokenError(text)
    if any(map(is_login_rejected, failures)):
        remedy = token_login.REMEDIES[identity.provider]
        raise errors.InvalidPassword(f"{text}; the relay authenticated with a token from {identity.name}: {remedy}")
    if "SSL was required" in text:
        text += "; database.identity tokens are sent to remote hosts only over TLS, so enable TLS on the server"
    raise errors.ConnectionTimeout(text) if is_timeout else psycopg.OperationalError(text)


def connect_blocking(dsn: str, **options: Any) -> psycopg.Connection[Any]:
    """`psycopg.connect` for the chart's scripts, which have no event loop."""

    async def connect(text: str) -> psycopg.Connection[Any]:
        return psycopg.connect(with_system_roots(text), client_encoding="utf8", **options)

    return asyncio.run(connect_with_token(dsn, connect, math.inf) if isinstance(dsn, IdentityDsn) else connect(dsn))
