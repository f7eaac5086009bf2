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

#: The placeholder for the name of the job's database, in a `key_suffix` or a URL path.
DATABASE_FIELD = "{database}"
DEFAULT_DEADLINE_S = 15.0


@dataclass(frozen=True, slots=True)
class RetryPolicy:
    """The attempt limit and exponential backoff: the first delay is `base_s`, and each delay grows by `factor`.

    If `early` is true, a job may get extra, uncounted retries (early tries) before its delay has passed.
    """

    max_attempts: int = 12
    base_s: float = 5.0
    factor: float = 4.0
    cap_s: float = 21_600.0
    jitter: float = 0.25
    retry_after_cap_s: float = 86_400.0
    early: bool = True


@dataclass(frozen=True, slots=True)
class RetryLimits:
    """The settings that end a job's retries: the attempts in `policy`, and the age at which the job expires."""

    policy: RetryPolicy
    max_age_s: float | None = None


@dataclass(frozen=True, slots=True)
class StatusRules:
    """The settings `success_statuses` and `rate_limit_statuses`. If `success` is empty, any 2xx is a success."""

    success: frozenset[int] = frozenset()
    rate_limit: frozenset[int] = frozenset()

    def effective_status(self, status: int) -> int:
        """Returns 429 for a configured rate limit status, and any other status unchanged."""
        return 429 if status in self.rate_limit else status


DEFAULT_STATUS_RULES = StatusRules()


@dataclass(frozen=True, slots=True)
class DestinationRetention:
    """A destination's retention period for finished jobs. The global period applies if this one is None or longer."""

    done_s: float | None = None


@dataclass(frozen=True, slots=True)
class Tls:
    """A destination's TLS settings. The files are in PEM format.

    `contents` pairs each setting name with a hash of its file, so that two `Tls` values differ if a file has changed.
    """

    ca_file: str | None = None
    client_certificate_file: str | None = None
    client_key_file: str | None = None
    minimum_version: Literal["1.2", "1.3"] = "1.2"
    contents: tuple[tuple[str, bytes], ...] = field(default=(), repr=False)

    def files(self) -> list[tuple[str, PemKind]]:
        """Returns each file with its required content. Without a key file, the certificate file must hold the key."""
        required: list[tuple[str | None, PemKind]] = [
            (self.ca_file, "certificate"),
            (self.client_certificate_file, "certificate"),
            (self.client_key_file or self.client_certificate_file, "private key"),
        ]
        return [(file, kind) for file, kind in required if file]


@dataclass(frozen=True, slots=True)
class PrivateKey:
    """An Ed25519 key: a 32-byte seed and a 32-byte public key. Receivers know the destination by `endpoint_id`."""

    secret: bytes = field(repr=False)
    endpoint_id: str


@dataclass(frozen=True, slots=True)
class Signature:
    """An HMAC signature that is sent in a custom header."""

    #: If None, no signature is sent, only the `default_headers`.
    header: str | None
    secret: bytes = field(repr=False)
    algorithm: Literal["sha256", "sha512", "sha1"] = "sha256"
    encoding: Literal["hex", "base64"] = "hex"
    #: The text before the HMAC in the header value. It may contain `{timestamp}` and `{id}`.
    prefix: str = ""
    #: The template for the signed content. It may contain `{body}`, `{timestamp}` and `{id}`.
    content: str = "{body}"
    #: If set, the timestamp is also sent in this header.
    timestamp_header: str | None = None
    #: Headers to send unless the destination or the job sets them. A value may be `{topic}` or `{id}`.
    default_headers: tuple[tuple[str, str], ...] = ()
    #: Each extra secret adds another HMAC to the header value, preceded by `separator`.
    extra_secrets: tuple[bytes, ...] = field(default=(), repr=False)
    separator: str = ""


@dataclass(frozen=True, slots=True)
class StaticAuth:
    """An Authorization header that changes only with the configuration, such as `Bearer` and a token."""

    scheme: Literal["Bearer", "Basic"]
    credential: str = field(repr=False)


@dataclass(frozen=True, slots=True)
class OAuth2:
    """The OAuth 2.0 client credentials (RFC 6749, section 4.4) used to fetch a destination's access tokens."""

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
    """Authenticates with AWS Signature Version 4, using this process's credentials or the assumed `role_arn`."""

    cloud: ClassVar[Cloud] = "aws"
    service: str
    region: str | None = None
    role_arn: str | None = None


@dataclass(frozen=True, slots=True)
class GoogleIdentity:
    """Authenticates with a Google ID token for this process's service account."""

    cloud: ClassVar[Cloud] = "google"
    audience: str


@dataclass(frozen=True, slots=True)
class AzureIdentity:
    """Authenticates with a Microsoft Entra access token for this process's identity, or for `client_id` if set."""

    cloud: ClassVar[Cloud] = "azure"
    scope: str
    client_id: str | None = None


@dataclass(frozen=True, slots=True)
class HttpxAuth:
    """Sends requests through an httpx client, optionally with a custom `httpx.Auth`.

    `factory` names a callable, as `MODULE:NAME`, that returns the `httpx.Auth`. `arguments` contains the callable's
    keyword arguments as JSON, including secrets. If `insecure_http` is true, the auth flow's own requests may use plain
    HTTP to any host.
    """

    factory: str | None = None
    arguments: str = field(default="{}", repr=False)
    insecure_http: bool = False


Identity = AwsIdentity | GoogleIdentity | AzureIdentity
Auth = StaticAuth | OAuth2 | Identity | HttpxAuth


@dataclass(frozen=True, slots=True)
class RequestTemplate:
    """An entry of the `requests` setting: how to build the request for jobs whose topic matches `topic`.

    `path` is appended to the destination's URL, and includes the entry's query string, if any. Statuses in
    `also_delivered` count as successes. `body` and `content_type` default to the job's payload and content type.
    `otherwise` applies to payloads that do not match `when`.
    """

    topic: str
    method: Method | Literal["OPTIONS"] = "POST"
    path: str = ""
    also_delivered: tuple[int, ...] = ()
    body: BodyTemplate | None = None
    content_type: str | None = None
    success_when: ResponseCheck | None = None
    when: Filter | None = None
    otherwise: RequestTemplate | None = None
    #: Whether this is a DELETE whose settings do not say what to delete. Such a request is never sent.
    lacks_target: bool = False

    @property
    def branches(self) -> dict[str, RequestTemplate]:
        """Every request that this entry can send, by its configuration key under `requests`."""
        return {self.topic: self} | ({f"{self.topic}.otherwise": self.otherwise} if self.otherwise else {})

    @property
    def may_delete(self) -> bool:
        """Whether this entry sends a DELETE for some payloads."""
        return any(branch.method == "DELETE" for branch in self.branches.values())

    @property
    def has_when_or_query(self) -> bool:
        """Whether this entry uses `when` or `query`."""
        return self.when is not None or "?" in self.path

    @property
    def overrides_content(self) -> bool:
        """Whether this entry replaces the job's payload or content type."""
        return bool(self.body or self.content_type)


@dataclass(frozen=True, slots=True)
class LearnedLimits:
    """The adaptive limits for an overloaded receiver: concurrent requests (`at_once`) and requests per second."""

    at_once: int
    per_s: float


@dataclass(frozen=True, slots=True)
class EndpointContext:
    """The additional fields of a destination that is a tenant's endpoint, as of one `version` of its row."""

    tenant: str
    version: int
    #: The number of consecutive failed attempts.
    failures: int = 0
    #: Whether the endpoint is failing. It then receives only the requests that `has_probe` or `sifts` allows.
    probing: bool = False
    #: Whether this replica may send the next probe, a request that tests for recovery.
    has_probe: bool = False
    #: Whether the failing endpoint still receives first attempts, in case it fails only some jobs.
    sifts: bool = False
    #: The kinds of internal data, such as the trace context, that request headers may reveal to the endpoint.
    reveal: frozenset[RevealOption] = frozenset()
    secret_texts: tuple[str, ...] = field(default=(), repr=False)
    #: The earliest time at which an old signing secret, kept after a rotation, expires.
    secret_expiry_epoch_s: float = math.inf


@dataclass(frozen=True, slots=True)
class Destination:
    """A webhook destination with its resolved settings."""

    name: str
    url: str = field(repr=False)
    topics: tuple[str, ...] = ()
    secrets: tuple[bytes | PrivateKey, ...] = field(default=(), repr=False)
    signatures: tuple[Signature, ...] = ()
    #: The configured headers, in sending order. They may contain credentials. If `auth` supplies credentials and no
    #: `Authorization` header is configured, an empty `Authorization` header is included, which the sender replaces.
    headers: tuple[tuple[str, str], ...] = field(default=(), repr=False)
    #: How requests are authenticated, from either the `auth` or the `httpx` setting.
    auth: Auth | None = None
    #: The credentials and secret URL parts to redact, because a receiver or proxy may echo them in a response.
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
    #: The addresses that requests may go to: `any`, `public`, or a tuple of CIDR networks.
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
    #: The `retry` settings that caused early tries (uncounted retries) to be disabled.
    early_off_by: tuple[str, ...] = field(default=(), compare=False)

    @property
    def checks_responses(self) -> bool:
        """Whether the destination or any entry of its `requests` sets `success_when`."""
        if self.success_when or not self.requests:
            return bool(self.success_when)
        return any(entry.success_when or (entry.otherwise and entry.otherwise.success_when) for entry in self.requests)
