"""Where a cloud's token may be sent as a database's password. Whoever reads it can log in until it expires."""

import ipaddress
import re
from collections.abc import Mapping
from dataclasses import dataclass

from relay.errors import ConfigError
from relay.model.database_identity import Provider

#: What to do if a server refuses a valid token.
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

_VERIFYING = ("verify-ca", "verify-full")
_REGION = r"([a-z]+(?:-[a-z]+)+-[0-9]+)"
_RDS_REGION = re.compile(rf".+\.(?:{_REGION}\.rds|rds\.{_REGION})\.amazonaws\.com(?:\.cn)?")
_AURORA_GLOBAL = ".global.rds.amazonaws.com"
_SOVEREIGN_AZURE = ("database.chinacloudapi.cn", "database.usgovcloudapi.net")
# Any customer of the cloud can have a server below these, with a valid certificate. A star stands for a region.
_SHARED_DOMAINS = (
    "*.rds.amazonaws.com",
    "*.rds.amazonaws.com.cn",
    "rds.*.amazonaws.com",
    "rds.*.amazonaws.com.cn",
    "*.sql.goog",
    "*.sql-psa.goog",
    "*.sql-psc.goog",
    "postgres.database.azure.com",
    *(f"postgres.{each}" for each in _SOVEREIGN_AZURE),
)


@dataclass(frozen=True, slots=True)
class Server:
    """One host of a connection string. The fields are parameters of libpq."""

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
        """Whether somebody on the network could pose as this server."""
        return not _is_local(self.host, self.hostaddr) and self.sslmode not in _VERIFYING


def parse_servers(provider: Provider, given: Mapping[str, str], defaults: Mapping[str, str]) -> list[Server]:
    """Return the hosts of a connection string in their order, each with TLS unless it is on this machine.

    `given` has the string's parameters, and `defaults` what libpq adds. Raises ConfigError if no token may be sent.
    """
    if given.get("service"):
        raise ConfigError(
            "database.identity does not support libpq service names; set host, port and user in the connection string"
        )
    known = {**defaults, **given}
    if given.get("sslrootcert") == "system" and "sslmode" not in given:
        known["sslmode"] = "verify-full"  # as libpq does
    hosts, addresses, ports = (known[key].split(",") if known.get(key) else [] for key in ("host", "hostaddr", "port"))
    count = max(len(hosts), len(addresses), 1)
    if {len(hosts), len(addresses)} - {0, count} or len(ports) not in {0, 1, count}:
        raise ConfigError(
            "the connection string's host, hostaddr and port lists differ in length; specify one entry per server"
        )
    found = []
    for number in range(count):
        host, address, port = (each[number % len(each)].strip() if each else "" for each in (hosts, addresses, ports))
        if provider == "aws":
            _require_signable(host)
        sslmode = _sslmode(host, address, known.get("sslmode", ""))
        found.append(Server(host, address, _port(port), known.get("user", ""), sslmode))
    return found


def rds_region(host: str) -> str | None:
    """Return the region in the endpoint of an RDS instance, cluster or proxy."""
    found = _RDS_REGION.fullmatch(_plain(host))
    return found[1] or found[2] if found else None


def azure_scope(host: str) -> str:
    """Return the scope of a token for this server. Each sovereign cloud has its own."""
    domain = next((each for each in _SOVEREIGN_AZURE if _plain(host).endswith(f".{each}")), "database.windows.net")
    return f"https://ossrdbms-aad.{domain}/.default"


def matches_shared_domain(pattern: str) -> bool:
    """Whether an entry of `databases.listed.hosts` matches the servers of all customers of a cloud."""
    return pattern.startswith("*.") and any(_covers(_plain(pattern[2:]), each) for each in _SHARED_DOMAINS)


def _covers(domain: str, shared: str) -> bool:
    labels = domain.split(".")
    ending = shared.split(".")[-len(labels) :]
    return len(ending) == len(labels) and all(each in {"*", label} for each, label in zip(ending, labels, strict=True))


def _plain(host: str) -> str:
    return host.lower().removesuffix(".")


def _require_signable(host: str) -> None:
    if _is_socket(host) or ":" in host:
        raise ConfigError("an AWS token is valid for only one host name; use the instance's endpoint as the host")
    if _plain(host).endswith(_AURORA_GLOBAL):
        raise ConfigError(
            f"an AWS token is valid for only one region, but the global endpoint {host} moves between regions; list "
            "each region's cluster endpoint as a host, and add target_session_attrs=read-write"
        )


def _port(text: str) -> str:
    try:
        return str(int(text or "5432"))
    except ValueError:
        raise ConfigError("the database's port is not a number; correct PGPORT or the connection string") from None


def _sslmode(host: str, address: str, wanted: str) -> str:
    if _is_local(host, address):
        return wanted or "prefer"
    if wanted == "disable":
        raise ConfigError(
            f"sslmode=disable would send the token of database.identity to {address or host} unencrypted; "
            "set sslmode=verify-full and sslrootcert"
        )
    # With these, libpq goes on without TLS if the other side says that it has none.
    return "require" if wanted in {"", "allow", "prefer"} else wanted


def _is_socket(host: str) -> bool:
    return not host or host.startswith(("/", "@"))


def _is_local(host: str, address: str) -> bool:
    """libpq connects to `address` if there is one, whatever the host is."""
    if not address and (_is_socket(host) or host.lower() == "localhost"):
        return True
    try:
        return ipaddress.ip_address(address or host).is_loopback
    except ValueError:
        return False
