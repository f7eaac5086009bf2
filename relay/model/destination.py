"""A destination as configured: plain values with every default and secret resolved."""

import math
from dataclasses import dataclass, field
from typing import ClassVar, Literal

from relay.model.body import BodyTemplate
from relay.model.filter import Filter, ResponseCheck
from relay.text.pem import PemKind

OnDead = Literal["block", "skip"]
Role = Literal["viewer", "admin", "endpoints"]
KeyFormat = Literal["plain", "structured"]
AuthStyle = Literal["header", "header_unencoded", "body"]
Method = Literal["POST", "PUT", "PATCH", "DELETE"]
Cloud = Literal["aws", "google", "azure"]
RevealOption = Literal["trace_context", "headers", "sequence"]

#: In a `key_suffix` or a path, it stands for the name of the job's database.
DATABASE_FIELD = "{database}"
DEFAULT_DEADLINE_S = 15.0


@dataclass(frozen=True, slots=True)
class RetryPolicy:
    """How often a failed job is retried, and after what delay: `base_s`, then `factor` times as long each time.

    With `early`, a job may be tried before its delay has passed; see `relay.engine.retries`.
    """

    max_attempts: int = 12
    base_s: float = 5.0
    factor: float = 4.0
    cap_s: float = 21_600.0
    jitter: float = 0.25
    retry_after_cap_s: float = 86_400.0
    early: bool = True


@dataclass(frozen=True, slots=True)
class StatusRules:
    """The settings `success_statuses` and `rate_limit_statuses`. Without any in `success`, every 2xx is one."""

    success: frozenset[int] = frozenset()
    rate_limit: frozenset[int] = frozenset()

    def effective_status(self, status: int) -> int:
        """Returns the status whose meaning a failure with this one has."""
        return 429 if status in self.rate_limit else status


DEFAULT_STATUS_RULES = StatusRules()


@dataclass(frozen=True, slots=True)
class DestinationRetention:
    """How long a destination keeps finished jobs. None, or a time above the general one, means the general one."""

    done_s: float | None = None


@dataclass(frozen=True, slots=True)
class Tls:
    """How one destination's server is verified. Files are in PEM.

    `contents` has a hash of each file, by key, so that a changed file makes this value unequal to the previous one.
    """

    ca_file: str | None = None
    client_certificate_file: str | None = None
    client_key_file: str | None = None
    minimum_version: Literal["1.2", "1.3"] = "1.2"
    contents: tuple[tuple[str, bytes], ...] = field(default=(), repr=False)

    def files(self) -> list[tuple[str, PemKind]]:
        """Returns each file with what it must contain. Without a key's file, the certificate's has both."""
        wanted: list[tuple[str | None, PemKind]] = [
            (self.ca_file, "certificate"),
            (self.client_certificate_file, "certificate"),
            (self.client_key_file or self.client_certificate_file, "private key"),
        ]
        return [(file, kind) for file, kind in wanted if file]


@dataclass(frozen=True, slots=True)
class PrivateKey:
    """An ed25519 key: 32 bytes of seed and 32 of public key. `endpoint_id` names the destination to its receiver."""

    secret: bytes = field(repr=False)
    endpoint_id: str


@dataclass(frozen=True, slots=True)
class Signature:
    """An HMAC in a header of its own.

    `content` is what is signed, a template with the fields `{body}`, `{timestamp}` and `{id}`. `prefix` is written
    before the HMAC and may have the last two. The timestamp also gets a header of its own if `timestamp_header` is set.
    `default_headers` are sent unless the destination or the row has them; a value may be `{topic}` or `{id}`.
    The HMACs of `extra_secrets` follow that of `secret`, each after `separator`.
    Without `header`, only the `default_headers` are sent.
    """

    header: str | None
    secret: bytes = field(repr=False)
    algorithm: Literal["sha256", "sha512", "sha1"] = "sha256"
    encoding: Literal["hex", "base64"] = "hex"
    prefix: str = ""
    content: str = "{body}"
    timestamp_header: str | None = None
    default_headers: tuple[tuple[str, str], ...] = ()
    extra_secrets: tuple[bytes, ...] = field(default=(), repr=False)
    separator: str = ""


@dataclass(frozen=True, slots=True)
class StaticAuth:
    """An Authorization header that changes only with the configuration, such as `Bearer` and a token."""

    scheme: Literal["Bearer", "Basic"]
    credential: str = field(repr=False)


@dataclass(frozen=True, slots=True)
class OAuth2:
    """The client credentials (RFC 6749, section 4.4) with which access tokens for one destination are fetched."""

    token_url: str = field(repr=False)
    client_id: str
    client_secret: str = field(repr=False)
    scope: str = ""
    audience: str = ""
    auth_style: AuthStyle = "header"
    resource: str = ""
    parameters: tuple[tuple[str, str], ...] = field(default=(), repr=False)


@dataclass(frozen=True, slots=True)
class AwsIdentity:
    """Signature Version 4 for `service`, with this process's credentials or those of the role that it assumes."""

    cloud: ClassVar[Cloud] = "aws"
    service: str
    region: str | None = None
    role_arn: str | None = None


@dataclass(frozen=True, slots=True)
class GoogleIdentity:
    """An ID token of this process's service account."""

    cloud: ClassVar[Cloud] = "google"
    audience: str


@dataclass(frozen=True, slots=True)
class AzureIdentity:
    """An Entra access token of this process's identity, or of the one with this `client_id`."""

    cloud: ClassVar[Cloud] = "azure"
    scope: str
    client_id: str | None = None


@dataclass(frozen=True, slots=True)
class HttpxAuth:
    """Requests go through httpx's client, with the `httpx.Auth` that the callable `factory` returns, if there is one.

    `factory` is `MODULE:NAME`, and `arguments` are its keyword arguments as JSON, secrets included. With
    `insecure_http`, its own requests may be plain http to any host.
    """

    factory: str | None = None
    arguments: str = field(default="{}", repr=False)
    insecure_http: bool = False


Identity = AwsIdentity | GoogleIdentity | AzureIdentity
Auth = StaticAuth | OAuth2 | Identity | HttpxAuth


@dataclass(frozen=True, slots=True)
class RequestTemplate:
    """How the jobs are sent whose topic matches `topic`: an entry of the setting `requests`.

    `path` follows that of the destination's URL. The statuses `also_delivered` count like 2xx. Without `body` the
    payload is sent, and without `content_type` the job's own.

    `path` ends with the entry's query string, if any. `otherwise` applies to payloads that do not match `when`.
    """

    topic: str
    method: Method | Literal["OPTIONS"] = "POST"
    path: str = ""
    also_delivered: tuple[int, ...] = ()
    body: BodyTemplate | None = None
    content_type: str | None = None
    success_when: ResponseCheck | None = None
    when: Filter | None = None
    otherwise: "RequestTemplate | None" = None

    @property
    def branches(self) -> dict[str, "RequestTemplate"]:
        """Every request that this entry can send, by its configuration key under `requests`."""
        return {self.topic: self} | ({f"{self.topic}.otherwise": self.otherwise} if self.otherwise else {})

    @property
    def may_delete(self) -> bool:
        """Whether this entry sends a DELETE for some payloads."""
        return any(each.method == "DELETE" for each in self.branches.values())

    @property
    def has_when_or_query(self) -> bool:
        """Whether this entry uses `when` or `query`, which releases before 1.14 cannot load."""
        return self.when is not None or "?" in self.path

    @property
    def overrides_content(self) -> bool:
        """Whether the body or the content type is not the job's own."""
        return bool(self.body or self.content_type)


@dataclass(frozen=True, slots=True)
class Learned:
    """How many requests are sent at once, and how many a second, to a receiver that has shown its limit."""

    at_once: int
    per_s: float


@dataclass(frozen=True, slots=True)
class EndpointContext:
    """What a destination has in addition if it is a tenant's endpoint, as of this `version` of its row.

    Its last `failures` attempts have failed. While it is `probing`, it gets a request only if this replica
    `has_probe`, or if it `sifts`, which means that untried jobs are still sent. It gets only those headers about the
    operator that are in `reveal`. One of its secrets stops signing at `secret_expiry_epoch_s`.
    """

    tenant: str
    version: int
    failures: int = 0
    probing: bool = False
    has_probe: bool = False
    sifts: bool = False
    reveal: frozenset[RevealOption] = frozenset()
    secret_texts: tuple[str, ...] = field(default=(), repr=False)
    secret_expiry_epoch_s: float = math.inf


@dataclass(frozen=True, slots=True)
class Destination:
    """A webhook.

    `headers` are the operator's, in the order in which they are sent. They may contain credentials, so they do not
    appear in the `repr`. With `auth` one of them is an empty `Authorization`, which the sender fills in. `withheld`
    are the parts of a secret URL and all other credentials, which a receiver or a proxy may repeat in its response.
    The setting `httpx` is a kind of `auth` here. `egress` is `any`, `public`, or a tuple of CIDR networks.
    """

    name: str
    url: str = field(repr=False)
    topics: tuple[str, ...] = ()
    secrets: tuple[bytes | PrivateKey, ...] = field(default=(), repr=False)
    signatures: tuple[Signature, ...] = ()
    headers: tuple[tuple[str, str], ...] = field(default=(), repr=False)
    auth: Auth | None = None
    redactions: tuple[str, ...] = field(default=(), repr=False)
    deadline_s: float = DEFAULT_DEADLINE_S
    connect_timeout_s: float = 5.0
    connection_max_age_s: float = 60.0
    max_in_flight: int = 64
    rate_per_s: float | None = None
    max_in_flight_total: int | None = None
    rate_per_s_total: float | None = None
    retry: RetryPolicy = RetryPolicy()
    retention: DestinationRetention = DestinationRetention()
    permanent_statuses: frozenset[int] = frozenset()
    statuses: StatusRules = DEFAULT_STATUS_RULES
    on_dead: OnDead = "block"
    failing_after_s: float = 300.0
    pause_after_s: float | None = None
    blocked_after_s: float = 300.0
    key_form: KeyFormat = "plain"
    key_suffix: str = ""
    egress: str | tuple[str, ...] = "any"
    tls: Tls = Tls()
    proxy: str | None = field(default=None, repr=False)
    max_age_s: float | None = None
    latest_only: tuple[str, ...] = ()
    filter: Filter | None = None
    requests: tuple[RequestTemplate, ...] = ()
    success_when: ResponseCheck | None = None
    store_responses: bool = False
    endpoint_context: EndpointContext | None = None
    #: The keys of `retry` that have turned early tries off.
    early_off_by: tuple[str, ...] = field(default=(), compare=False)

    @property
    def checks_responses(self) -> bool:
        """Whether the destination or any entry of its `requests` sets `success_when`."""
        if self.success_when or not self.requests:
            return bool(self.success_when)
        return any(form.success_when or (form.otherwise and form.otherwise.success_when) for form in self.requests)
