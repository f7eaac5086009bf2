"""Values for endpoints, the webhooks that tenants own. A replica converts each endpoint to a `Destination`."""

from dataclasses import dataclass, field
from typing import Literal, NamedTuple

from relay.model.destination import Destination, RevealOption, Signature

#: The prefix of every endpoint name. It cannot collide with a configured destination, whose name cannot contain a dot.
PREFIX = "ep."
NAME_LENGTH = len(PREFIX) + 20
#: The pseudo-destination that stands for all endpoints in listings, reports and outbox.traffic.
ALL_ENDPOINTS = f"{PREFIX}*"
#: A special `endpoint_version` for a job that must not be sent: its tenant differs from the endpoint's tenant, or its
#: topic is not in the catalog.
FORBIDDEN_VERSION = 0

EndpointState = Literal["active", "paused", "disabled"]

_PROXY_REMEDIES = {
    "connection": (
        "check that the proxy is running, then check its URL in endpoints.proxy and any firewalls or network policies"
    ),
    "credentials": "correct the user and password in endpoints.proxy, and restart",
    "limits": "raise the proxy's request and tunnel limits, or lower replica.connection_budget",
    "test_url": (
        "check the proxy's logs, and verify that the URL is correct and that the proxy allows CONNECT to its address "
        "and port"
    ),
}


def is_endpoint(name: str) -> bool:
    """Whether `name` refers to a tenant's endpoint rather than a configured destination."""
    return name.startswith(PREFIX)


@dataclass(frozen=True, slots=True)
class EndpointLabel:
    """Identifies an endpoint for display: the tenant's `description`, and the URL's scheme, host and port."""

    description: str
    origin: str

    @property
    def host(self) -> str:
        """The origin without its scheme."""
        return self.origin.rpartition("://")[2]


@dataclass(frozen=True, slots=True)
class SigningSecret:
    """A signing secret as shown to the tenant. After a rotation, it is used until `until_epoch_s` (database time)."""

    text: str = field(repr=False)
    until_epoch_s: float | None = None


@dataclass(frozen=True, slots=True)
class Credentials:
    """The endpoint fields that are stored encrypted. `url` is ASCII and has a path. `secrets` is newest first."""

    url: str = field(repr=False)
    headers: tuple[tuple[str, str], ...] = field(repr=False)
    secrets: tuple[SigningSecret, ...]


class StoredEndpoint(NamedTuple):
    """The columns of outbox.endpoint that a delivery needs. `filter` is JSON text.

    `EndpointContext` describes `failures`, `probing`, `has_probe` and `sifts`.
    """

    name: str
    tenant: str
    version: int
    on_dead: Literal["block", "skip"]
    filter: str | None
    key_id: str
    #: The encrypted `Credentials`.
    sealed: bytes
    failures: int = 0
    probing: bool = False
    has_probe: bool = False
    sifts: bool = False
    #: How many failing endpoints were still receiving first attempts (`sifts`) when this row was loaded, up to 100.
    #: Always 0 if this row's `sifts` is false.
    sifting: int = 0
    #: Whether all of the endpoint's pending jobs are first attempts at the default priority.
    default_range_only: bool = False


class CatalogTopic(NamedTuple):
    """A topic that endpoints can receive. `example` is JSON text."""

    name: str
    description: str
    example: str | None


class SignatureScheme(NamedTuple):
    """The signature settings shared by all endpoints, to be combined with each endpoint's own secrets.

    If `decodes_secret` is true, the HMAC key is the secret decoded as in Standard Webhooks. Otherwise it is the
    secret's text.
    """

    template: Signature
    decodes_secret: bool


@dataclass(frozen=True, slots=True)
class EndpointProxy:
    """The proxy for all requests to endpoints. Its health is checked by connecting to `test_url` through it.

    If `enforces_egress` is true, the proxy is trusted to block forbidden addresses, and the relay passes it host names.
    Otherwise the relay passes IP addresses that it has already checked against the egress policy.
    """

    url: str = field(repr=False)
    test_url: str = field(repr=False)
    enforces_egress: bool = False


class ProxyFailure(NamedTuple):
    """Why the proxy failed a health check. If the cause is `limits` or `test_url`, deliveries may still work."""

    cause: Literal["connection", "credentials", "limits", "test_url"]
    why: str

    @property
    def is_total_outage(self) -> bool:
        """Whether no endpoint can be reached through the proxy."""
        return self.cause in {"connection", "credentials"}

    @property
    def remedy(self) -> str:
        """What the operator should do."""
        return _PROXY_REMEDIES[self.cause]


@dataclass(frozen=True, slots=True)
class EndpointPolicy:
    """The `endpoints` configuration section as plain values.

    Every endpoint uses the settings in `template`, and the `signatures` schemes with the endpoint's own secrets.
    """

    keys: tuple[bytes, ...] = field(repr=False)
    topics: tuple[CatalogTopic, ...]
    template: Destination
    signatures: tuple[SignatureScheme, ...]
    reveal: frozenset[RevealOption]
    enabled: bool
    insecure_http: bool
    max_per_tenant: int
    max_in_flight_per_tenant: int
    probe_cap_s: float
    disable_after_s: float
    collect_disabled_s: float
    discard_after_s: float
    rotation_overlap_s: float
    tests_per_hour: int
    resends_per_hour: int
    proxy: EndpointProxy | None = None


@dataclass(frozen=True, slots=True)
class EndpointWarning:
    """A warning about a likely mistake in a saved endpoint. `text` is safe to show to the tenant."""

    code: Literal["no_allowed_address", "duplicate_url", "headers_removed", "not_retried"]
    text: str


def url_origin(url: str) -> str:
    """Returns the scheme, host and port of a stored URL. Unlike the path and query, these are not secret."""
    return url[: url.index("/", len("https://"))]
