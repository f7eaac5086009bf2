"""Validates the connection settings for database logins that use a cloud IAM token as the password.

Anyone who intercepts the token can log in until it expires, so a token is sent to a remote server only over TLS.
"""

import ipaddress
import re
from collections.abc import Mapping
from dataclasses import dataclass

from relay.errors import ConfigError
from relay.model.database_identity import Provider

#: Advice for the operator, by cloud provider, if the database server rejects a valid token.
REMEDIES: dict[Provider, str] = {
    "aws": (
        "grant the identity rds-db:connect for this user, GRANT rds_iam to the user, enable IAM authentication on "
        "the instance, and use the instance endpoint as the host, not an alias"
    ),
    "google": (
        "give the service account roles/cloudsql.instanceUser, add it to the instance as an IAM user, set the flag "
        "cloudsql.iam_authentication, and use the account's email address without .gserviceaccount.com as the user"
    ),
    "azure": (
        "enable Microsoft Entra authentication on the server, create the identity's role with "
        "pgaadauth_create_principal, and connect as that role"
    ),
}

_VERIFYING_SSLMODES = ("verify-ca", "verify-full")
_REGION = r"([a-z]+(?:-[a-z]+)+-[0-9]+)"
_RDS_REGION = re.compile(rf".+\.(?:{_REGION}\.rds|rds\.{_REGION})\.amazonaws\.com(?:\.cn)?")
_AURORA_GLOBAL = ".global.rds.amazonaws.com"
_SOVEREIGN_AZURE = ("database.chinacloudapi.cn", "database.usgovcloudapi.net")
# Domains under which any customer of the cloud can run a server with a valid certificate. `*` matches one label, such
# as a region.
_SHARED_DOMAINS = (
    "*.rds.amazonaws.com",
    "*.rds.amazonaws.com.cn",
    "rds.*.amazonaws.com",
    "rds.*.amazonaws.com.cn",
    "*.sql.goog",
    "*.sql-psa.goog",
    "*.sql-psc.goog",
    "postgres.database.azure.com",
    *(f"postgres.{domain}" for domain in _SOVEREIGN_AZURE),
)


@dataclass(frozen=True, slots=True)
class Server:
    """One host of a connection string. The fields are libpq connection parameters."""

    host: str
    hostaddr: str
    port: str
    user: str
    sslmode: str

    @property
    def name(self) -> str:
        """The host and port, for messages."""
        return f"{self.host or self.hostaddr or 'the local socket'}:{self.port}"

    @property
    def is_unverified(self) -> bool:
        """Whether the server is remote and its certificate is not verified, so an attacker could impersonate it."""
        return not _is_local(self.host, self.hostaddr) and self.sslmode not in _VERIFYING_SSLMODES


def parse_servers(provider: Provider, dsn_params: Mapping[str, str], defaults: Mapping[str, str]) -> list[Server]:
    """Returns the hosts of a connection string, in order. TLS is required for every host that is not local.

    `dsn_params` contains the connection string's parameters, and `defaults` contains libpq's defaults. Raises
    ConfigError if a token cannot be used safely with these settings.
    """
    if dsn_params.get("service"):
        raise ConfigError(
            "database.identity does not support libpq service names; set host, port and user in the connection string"
        )
    params = {**defaults, **dsn_params}
    if dsn_params.get("sslrootcert") == "system" and "sslmode" not in dsn_params:
        params["sslmode"] = "verify-full"  # as libpq does
    hosts, addresses, ports = (
        params[key].split(",") if params.get(key) else [] for key in ("host", "hostaddr", "port")
    )
    count = max(len(hosts), len(addresses), 1)
    if {len(hosts), len(addresses)} - {0, count} or len(ports) not in {0, 1, count}:
        raise ConfigError(
            "the connection string's host, hostaddr and port lists differ in length; specify one entry per server"
        )
    servers = []
    for index in range(count):
        host, address, port = (
            values[index % len(values)].strip() if values else "" for values in (hosts, addresses, ports)
        )
        if provider == "aws":
            _require_signable(host)
        sslmode = _effective_sslmode(host, address, params.get("sslmode", ""))
        servers.append(Server(host, address, _normalize_port(port), params.get("user", ""), sslmode))
    return servers


def rds_region(host: str) -> str | None:
    """Returns the AWS region in the host name of an RDS instance, cluster or proxy, or None for any other host."""
    match = _RDS_REGION.fullmatch(_normalize_host(host))
    return match[1] or match[2] if match else None


def azure_scope(host: str) -> str:
    """Returns the OAuth scope to request for an Azure database server. Each sovereign cloud has its own scope."""
    domain = next(
        (suffix for suffix in _SOVEREIGN_AZURE if _normalize_host(host).endswith(f".{suffix}")), "database.windows.net"
    )
    return f"https://ossrdbms-aad.{domain}/.default"


def matches_shared_domain(pattern: str) -> bool:
    """Whether a wildcard in `databases.listed.hosts` is so broad that it matches other cloud customers' servers."""
    return pattern.startswith("*.") and any(_covers(_normalize_host(pattern[2:]), shared) for shared in _SHARED_DOMAINS)


def _covers(domain: str, shared: str) -> bool:
    labels = domain.split(".")
    suffix = shared.split(".")[-len(labels) :]
    return len(suffix) == len(labels) and all(
        expected in {"*", label} for expected, label in zip(suffix, labels, strict=True)
    )


def _normalize_host(host: str) -> str:
    return host.lower().removesuffix(".")


def _require_signable(host: str) -> None:
    if _is_socket(host) or ":" in host:
        raise ConfigError("an AWS token is valid for only one host name; use the instance's endpoint as the host")
    if _normalize_host(host).endswith(_AURORA_GLOBAL):
        raise ConfigError(
            f"an AWS token is valid for only one region, but the global endpoint {host} moves between regions; list "
            "each region's cluster endpoint as a host, and add target_session_attrs=read-write"
        )


def _normalize_port(text: str) -> str:
    try:
        return str(int(text or "5432"))
    except ValueError:
        raise ConfigError("the database's port is not a number; correct PGPORT or the connection string") from None


def _effective_sslmode(host: str, address: str, requested: str) -> str:
    if _is_local(host, address):
        return requested or "prefer"
    if requested == "disable":
        raise ConfigError(
            f"sslmode=disable would send the token of database.identity to {address or host} unencrypted; "
            "set sslmode=verify-full and sslrootcert"
        )
    # With these modes, libpq falls back to an unencrypted connection if the server does not offer TLS.
    return "require" if requested in {"", "allow", "prefer"} else requested


def _is_socket(host: str) -> bool:
    return not host or host.startswith(("/", "@"))


def _is_local(host: str, address: str) -> bool:
    """Whether the connection stays on this machine. If `address` (hostaddr) is set, libpq uses it instead of `host`."""
    if not address and (_is_socket(host) or host.lower() == "localhost"):
        return True
    try:
        return ipaddress.ip_address(address or host).is_loopback
    except ValueError:
        return False
