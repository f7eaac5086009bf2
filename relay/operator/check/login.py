"""Checks how a cloud's identity logs in, once the database has accepted a login."""

from collections.abc import Iterator

from relay.config.sections import DatabaseSection
from relay.database.connection.errors import NoTokenError
from relay.database.connection.identity import token_servers
from relay.model.database_identity import PROVIDER_NAMES, IdentityDsn
from relay.operator.check_result import CheckResult


def check_login(section: DatabaseSection) -> Iterator[CheckResult]:
    """Yields how the database's login works, and whether its token is safe; nothing without an identity."""
    if section.identity is None:
        return
    dsn = section.current_dsn()
    if isinstance(dsn, IdentityDsn):
        yield CheckResult("login", "ok", f"using a token from {PROVIDER_NAMES[section.identity]}")
    elif section.name:
        yield CheckResult("login", "ok", "using this database's own password instead of database.identity")
    else:
        yield CheckResult(
            "login", "warning", "database.dsn has a password, so database.identity is not used: remove one"
        )
    if names := sorted({*_unverified(dsn), *_unverified(section.current_listen_dsn())}):
        sentence = (
            f"the certificate of {', '.join(names)} is not verified, so anyone who intercepts the connection can "
            "steal a token: set sslmode=verify-full and sslrootcert"
        )
        yield CheckResult("login", "warning", sentence)


def _unverified(dsn: str) -> list[str]:
    try:
        return [each.name for each in token_servers(dsn) if each.is_unverified] if isinstance(dsn, IdentityDsn) else []
    except NoTokenError:
        return []  # the check of LISTEN reports it
