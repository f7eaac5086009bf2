"""Values of the endpoints that tenants own. A replica turns an endpoint into a `Destination`, and sends to that."""

from dataclasses import dataclass, field
from typing import Literal, NamedTuple

from relay.model.destination import Destination, RevealOption, Signature

#: The start of every endpoint's name. No configured destination can have a dot in its name.
PREFIX = "ep."
NAME_LENGTH = len(PREFIX) + 20
#: As the destination of a list, a report or outbox.traffic: every endpoint.
ALL_ENDPOINTS = f"{PREFIX}*"
#: The `endpoint_version` of a job that has another tenant than its endpoint, or a topic outside the catalogue.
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
    """Whether the destination of this name is an endpoint."""
    return name.startswith(PREFIX)


@dataclass(frozen=True, slots=True)
class EndpointLabel:
    """What people recognise an endpoint by: its tenant's `description`, and the scheme, host and port of its URL."""

    description: str
    origin: str

    @property
    def host(self) -> str:
        """The origin without its scheme."""
        return self.origin.rpartition("://")[2]


@dataclass(frozen=True, slots=True)
class SigningSecret:
    """A secret as its tenant sees it. After a rotation it signs until `until_epoch_s`, by the database's clock."""

    text: str = field(repr=False)
    until_epoch_s: float | None = None


@dataclass(frozen=True, slots=True)
class Credentials:
    """What is stored encrypted. `url` is in ASCII and has a path. The newest of the `secrets` comes first."""

    url: str = field(repr=False)
    headers: tuple[tuple[str, str], ...] = field(repr=False)
    secrets: tuple[SigningSecret, ...]


class StoredEndpoint(NamedTuple):
    """The columns of outbox.endpoint that a delivery needs. `filter` is JSON text.

    While it is `probing`, the replica that has loaded it `has_probe`, or may send extra first attempts if it `sifts`.
    `sifting` counts the endpoints that sift at that time. `usual` says that all its pending jobs are first attempts of
    the default priority.
    """

    name: str
    tenant: str
    version: int
    on_dead: Literal["block", "skip"]
    filter: str | None
    key_id: str
    sealed: bytes
    failures: int = 0
    probing: bool = False
    has_probe: bool = False
    sifts: bool = False
    sifting: int = 0
    default_range_only: bool = False


class CatalogTopic(NamedTuple):
    """A topic that endpoints can receive. `example` is JSON text."""

    name: str
    description: str
    example: str | None


class SignatureScheme(NamedTuple):
    """A signature that lacks its secrets. Its key is a secret's text, or with `decoded` that of Standard Webhooks."""

    template: Signature
    decodes_secret: bool


@dataclass(frozen=True, slots=True)
class EndpointProxy:
    """The proxy for all requests to endpoints. It works if `test_url` answers through it.

    If it `enforces_egress`, it gets the names of hosts; otherwise addresses that the relay has checked.
    """

    url: str = field(repr=False)
    test_url: str = field(repr=False)
    enforces_egress: bool = False


class ProxyFailure(NamedTuple):
    """Why the proxy has failed a test. With the cause `limits` or `test_url`, it may still work for endpoints."""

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
    """The section `endpoints` as plain values.

    Each endpoint gets the settings of `template`, and the `signatures` with its own secrets.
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
    """What is probably not meant in an endpoint that was saved. Its tenant may read `text`."""

    code: Literal["no_allowed_address", "duplicate_url", "headers_removed", "not_retried"]
    text: str


def url_origin(url: str) -> str:
    """Returns the scheme, host and port of a stored URL, which are no secret."""
    return url[: url.index("/", len("https://"))]
