"""Checks the database login that uses a cloud identity. Runs after a connection has succeeded."""

from collections.abc import Iterator

from relay.config.sections import DatabaseSection
from relay.database.connection.errors import NoTokenError
from relay.database.connection.identity import token_servers
from relay.model.database_identity import PROVIDER_NAMES, IdentityDsn
from relay.operator.check_result import CheckResult


def check_login(section: DatabaseSection) -> Iterator[CheckResult]:
    """Reports the login method, and warns if a token goes to an unverified server. Applies only with `identity`."""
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
    if names := sorted({*_unverified_servers(dsn), *_unverified_servers(section.current_listen_dsn())}):
        message = (
            f"the certificate of {', '.join(names)} is not verified, so anyone who intercepts the connection can "
            "steal a token: set sslmode=verify-full and sslrootcert"
        )
        yield CheckResult("login", "warning", message)


def _unverified_servers(dsn: str) -> list[str]:
    try:
        return (
            [server.name for server in token_servers(dsn) if server.is_unverified]
            if isinstance(dsn, IdentityDsn)
            else []
        )
    except NoTokenError:
        return []  # the LISTEN check reports this error
