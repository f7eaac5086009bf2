"""The keys of destinations and of `defaults`; see `relay.config.sections`."""

from typing import Annotated, Any, Literal

from pydantic import BeforeValidator, Field, field_validator, model_validator

from relay.config.sections import Section
from relay.config.value_types import (
    Argument,
    Content,
    ContentType,
    Egress,
    File,
    HeaderName,
    HeaderValue,
    ImportName,
    Number,
    PayloadFilter,
    Prefix,
    Proxy,
    RateTotal,
    Reference,
    RequestBody,
    RequestPath,
    Seconds,
    Status,
    Suffix,
    TextOrSecret,
    Token,
    Topic,
    Url,
    matching,
)
from relay.model.destination import DEFAULT_DEADLINE_S, AuthStyle, Method


class Retry(Section):
    """The planned attempts of a failed job: after base_s × factor^(n-1), at most cap_s, plus up to `jitter` of that."""

    max_attempts: Annotated[int, Field(ge=1, le=1_000), Number] = 12
    """Number of attempts after which a job becomes a dead letter. A job's own `max_attempts` takes precedence. If the
    lease of the last attempt expires, there is one more."""
    base_s: Seconds = 5.0
    """Delay after the first failure."""
    factor: Annotated[float, Field(ge=1, le=100), Number] = 4.0
    """Factor by which each delay is longer than the one before."""
    cap_s: Seconds = 21_600.0
    """Longest delay, before jitter. At least `base_s`."""
    jitter: Annotated[float, Field(ge=0, le=1), Number] = 0.25
    """Largest share of the delay that is added to it at random; nothing is ever subtracted."""
    retry_after_cap_s: Seconds = 86_400.0
    """Longest wait that a receiver can request with Retry-After."""
    early: bool | None = None
    """Whether a job gets early tries between its planned attempts, and whether a 429 or 503 is free while the receiver
    is full. Without it, both hold unless `base_s`, `factor` or `cap_s` is set."""

    @property
    def own_delays(self) -> set[str]:
        """The keys that determine the delays, and that the configuration has set."""
        return self.model_fields_set & {"base_s", "factor", "cap_s"}


class TlsSection(Section):
    """How the receiver's certificate is verified, and the relay's own certificate. All files are PEM."""

    ca_file: File | None = None
    """Certificate authorities to trust instead of the system's."""
    client_certificate_file: File | None = None
    """Certificate that the relay presents to the receiver."""
    client_key_file: File | None = None
    """Private key of that certificate, if it is in a separate file."""
    minimum_version: Annotated[Literal["1.2", "1.3"], BeforeValidator(str)] = "1.2"
    """Oldest TLS version that is accepted."""


class KeepSection(Section):
    """How long finished jobs are kept, if that is shorter than `retention.done_s`."""

    done_s: Seconds | None = None
    """Age at which the destination's done and discarded jobs are deleted. Longer than `retention.done_s` has no
    effect."""


class Defaults(Section):
    """Values that every destination inherits, key by key; `retry`, `retention`, `tls` and `headers` are merged."""

    deadline_s: Seconds = DEFAULT_DEADLINE_S
    """Time limit for a whole attempt: DNS, connect, TLS, sending the request and receiving the response. Time
    that a new connection waits for the replica's CPU does not count."""
    connect_timeout_s: Seconds = 5.0
    """Time limit for DNS, connect and TLS, within `deadline_s`."""
    connection_max_age_s: Seconds = 60.0
    """How long a connection is reused, less a random share of up to a fifth. A new connection resolves the host name
    again."""
    max_in_flight: Annotated[int, Field(ge=1, le=10_000), Number] = 64
    """Maximum number of concurrent requests to a destination from each replica."""
    rate_per_s: Annotated[float, Field(gt=0, le=1_000_000), Number] | None = None
    """Maximum number of requests a second to a destination from each replica. Default: no limit."""
    max_in_flight_total: Annotated[int, Field(ge=1, le=1_000_000), Number] | None = None
    """Maximum number of concurrent requests to a destination from all replicas together; 1 makes its deliveries
    strictly serial. Default: no limit."""
    rate_per_s_total: RateTotal | None = None
    """Maximum number of requests a second to a destination from all replicas together; at least one an hour, 0.000278.
    Default: no limit."""
    retry: Retry = Retry()
    retention: KeepSection = KeepSection()
    tls: TlsSection = TlsSection()
    success_statuses: frozenset[Annotated[int, Field(ge=200, le=299), Number]] = frozenset()
    """The only 2xx statuses that deliver a job, such as `[204]`. Another 2xx is then a failed attempt, since a proxy or
    a firewall may have given it. Without any, every 2xx delivers."""
    rate_limit_statuses: frozenset[Annotated[int, Field(ge=400, le=599), Number]] = frozenset()
    """Further HTTP statuses that count like 429, such as `[403]` for a receiver that throttles with it."""
    permanent_statuses: frozenset[Status] = frozenset()
    """HTTP statuses that make a job a dead letter at once."""
    on_dead: Literal["block", "skip"] = "block"
    """Whether a dead letter blocks the later jobs of its entity, or is skipped."""
    max_age_s: Seconds | None = None
    """Age at which a job is discarded as expired, counted from its insert or from the `run_at` that its producer asked
    for (docs/operate/rules.md). Default: never."""
    failing_after_s: Seconds = 300.0
    """Time without a delivery, while attempts fail, until the event `relay.destination.failing` is written."""
    pause_after_s: Seconds | None = None
    """Time without a delivery, while attempts fail, until the destination is paused. `relay resume` ends the pause.
    Default: never."""
    blocked_after_s: Seconds = 300.0
    """Time that a dead letter holds back later jobs until the event `relay.entity.blocked` is written."""
    headers: dict[str, HeaderValue] = Field(default={}, repr=False)
    """Headers to add to every request. Credentials must be given by reference."""
    proxy: Proxy = Field(default=None, repr=False)
    """HTTP proxy. Proxy variables such as `HTTPS_PROXY` are ignored."""
    egress: Egress = "any"
    """Addresses that the relay may connect to. Link-local and cloud metadata addresses are always refused."""
    key_form: Literal["plain", "structured"] = "plain"
    """How the Idempotency-Key header is written: as it is, or in quotes as the IETF draft requires."""
    signed: bool = True
    """Whether requests must be signed, so that `secrets` or `signatures` is required."""


# What each preset stands for; written keys override it.
PRESETS: dict[str, dict[str, str]] = {
    "github": {"header": "X-Hub-Signature-256", "prefix": "sha256="},
    "shopify": {"header": "X-Shopify-Hmac-Sha256", "encoding": "base64"},
    "slack": {
        "header": "X-Slack-Signature",
        "prefix": "v0=",
        "content": "v0:{timestamp}:{body}",
        "timestamp_header": "X-Slack-Request-Timestamp",
    },
    "stripe": {"header": "Stripe-Signature", "prefix": "t={timestamp},v1=", "content": "{timestamp}.{body}"},
}
# The service's own middleware refuses a request without these. The domain is one that no shop can have.
PRESET_HEADERS: dict[str | None, dict[str, str]] = {
    "github": {"X-GitHub-Event": "{topic}", "X-GitHub-Delivery": "{id}"},
    "shopify": {
        "X-Shopify-Topic": "{topic}",
        "X-Shopify-Webhook-Id": "{id}",
        "X-Shopify-Shop-Domain": "outbox-relay.invalid",
        "X-Shopify-API-Version": "unstable",
    },
}


class Signature(Section):
    """HMACs for receivers that do not verify Standard Webhooks, each in a header of its own."""

    preset: Literal["github", "shopify", "slack", "stripe"] | None = None
    """Signs as this service does. It sets all keys below except `secret`; write only those that differ. `github`
    and `shopify` also add the headers that their middleware requires (docs/receive/signatures.md)."""
    secret: Reference
    """The key of the HMAC, as text."""
    header: HeaderName
    """Header with the signature."""
    algorithm: Literal["sha256", "sha512", "sha1"] = "sha256"
    """Hash function of the HMAC."""
    encoding: Literal["hex", "base64"] = "hex"
    """How the HMAC is written."""
    prefix: Prefix = ""
    """Text before the HMAC, such as `sha256=`. It may contain `{timestamp}` and `{id}`."""
    content: Content = "{body}"
    """What is signed: text with `{body}`, `{timestamp}` (seconds since 1970) and `{id}` (the idempotency key)."""
    timestamp_header: HeaderName | None = None
    """Header with the timestamp, if the receiver reads it from one."""

    @model_validator(mode="before")
    @classmethod
    def _preset(cls, data: Any) -> Any:
        if not isinstance(data, dict) or not data.get("preset"):
            return data
        # An unknown preset is reported by itself. It gets GitHub's keys, so that no missing key is reported too.
        return {**PRESETS.get(str(data["preset"]), PRESETS["github"]), **data}


class Basic(Section):
    """User and password (HTTP Basic)."""

    username: TextOrSecret
    """User."""
    password: Reference
    """Password."""


class OAuth2(Section):
    """OAuth 2.0 client credentials: the relay fetches access tokens, and renews them before they expire."""

    token_url: Url = Field(repr=False)
    """Token endpoint of the identity provider. The destination's `tls`, `proxy`, `egress` and `deadline_s` apply."""
    client_id: TextOrSecret
    """Client id."""
    client_secret: Reference
    """Client secret."""
    scope: str = ""
    """Scopes, separated by spaces."""
    audience: str = ""
    """Audience, if the provider requires one."""
    resource: str = ""
    """Resource that the token is for (RFC 8707), if the provider requires one."""
    parameters: dict[str, TextOrSecret] = Field(default={}, repr=False)
    """Further form parameters that the provider requires, such as an account or another `grant_type`."""
    auth_style: AuthStyle = "header"
    """Whether the client id and secret are sent in an Authorization header or in the body. `header` percent-encodes
    them, as RFC 6749 requires; `header_unencoded` is for providers that do not decode them."""

    @field_validator("parameters")
    @classmethod
    def _no_client_secret(cls, parameters: dict[str, Any]) -> dict[str, Any]:
        if "client_secret" in parameters:
            raise ValueError("has client_secret; remove it, and set auth_style to body")
        return parameters


class AwsAuth(Section):
    """AWS Signature Version 4, with the credentials that botocore finds. It needs the extra `aws`."""

    service: Annotated[str, matching(r"[a-z0-9][a-z0-9.-]{0,62}", "a signing name, such as lambda or execute-api")]
    """Signing name of the receiver's service: `lambda` for a function URL, `execute-api` for API Gateway, `es` for
    OpenSearch, `s3`."""
    region: Annotated[str, matching(r"[a-z0-9][a-z0-9-]{0,62}", "a region, such as eu-west-1")] | None = None
    """Region of the receiver. Default: the replica's own, from `AWS_REGION` or the AWS profile."""
    role_arn: Annotated[str, matching(r"arn:[a-z-]+:iam::\d+:role/[!-~]+", "arn:aws:iam::ID:role/NAME")] | None = None
    """Role to assume for this destination, such as one in the receiver's account. Default: none is assumed."""


class GoogleAuth(Section):
    """A Google ID token of the service account that google-auth finds. It needs the extra `google`."""

    audience: Annotated[str, matching(r"[!-~]{1,2048}", "a URL or a client id, without spaces")] | None = None
    """Audience of the token. Default: the scheme and host of `url`, which Cloud Run expects at a `run.app` address
    without a traffic tag."""


class AzureAuth(Section):
    """A Microsoft Entra access token of the identity that azure-identity finds. It needs the extra `azure`."""

    scope: Annotated[str, matching(r"[!-~]{1,2048}/\.default", "the receiver's application ID URI and /.default")]
    """The receiver's application ID URI, followed by `/.default`, as in `api://APP_ID/.default`."""
    client_id: Annotated[str, matching(r"[0-9A-Fa-f]{8}(-[0-9A-Fa-f]{4}){3}-[0-9A-Fa-f]{12}", "a UUID")] | None = None
    """Client id of the identity, if the replica has several. Default: `AZURE_CLIENT_ID`, or the only one."""


class Auth(Section):
    """The Authorization header: exactly one of these forms."""

    bearer: Token | None = None
    """Bearer token. If it is in a file, another program may renew it."""
    basic: Basic | None = None
    oauth2: OAuth2 | None = None
    aws: AwsAuth | None = None
    google: GoogleAuth | None = None
    azure: AzureAuth | None = None


class HttpxSection(Section):
    """Sends through httpx's client, which can run authentication code of your own (docs/receive/credentials.md)."""

    auth: ImportName | None = None
    """Callable that returns an `httpx.Auth`, as `MODULE:NAME`, such as `httpx:DigestAuth`. Default: none."""
    arguments: dict[str, Argument] = Field(default={}, repr=False)
    """Its keyword arguments. Give secrets by reference, at any depth."""


class Request(Section):
    """The request for the jobs of a topic."""

    method: Method = "POST"
    """HTTP method."""
    path: RequestPath = ""
    """Appended to the path of `url`, such as `"/{entity_id}"`. It may contain `{entity_key}`, `{entity_id}` (what
    follows the key's first colon), `{tenant}` and `{database}`, whose values are percent-encoded."""
    also_delivered: frozenset[Annotated[int, Field(ge=300, le=499), Number]] = frozenset()
    """HTTP statuses that count like 2xx, such as 404 for a DELETE. They take precedence over `permanent_statuses`."""
    body: RequestBody = None
    """JSON that is sent in place of the payload, such as `{text: "Order {$.id} is paid"}` (docs/produce/bodies.md). A
    value may be `{env: NAME}` or `{file: PATH}`. Default: the payload is sent."""
    content_type: ContentType | None = None
    """Content-Type of the request. Default: `application/json` with `body`, and else the job's own."""
    send_body: bool = True
    """Whether the request has a body. Some servers refuse a DELETE with one."""


class DestinationSettings(Defaults):
    """A webhook. It accepts every key of `defaults` as well."""

    url: Url = Field(repr=False)
    """Where to send the requests: an https URL without user, password or fragment. By reference if the URL is itself a
    credential, as with Slack and Teams: only its host is ever shown."""
    topics: tuple[Topic, ...] = ()
    """Topics that the destination subscribes to: a topic, `prefix.*`, or `*`, which excludes the relay's events
    (docs/operate/events.md). Without any, it receives only jobs that name it. A topic has 1 to 255 of the characters
    `A-Z a-z 0-9 _ . : / -` and begins with a letter, digit or `_`."""
    latest_only: tuple[Topic, ...] = ()
    """Topics whose payload is the entity's whole state. A waiting job is discarded as superseded if the next job of its
    entity has the same one of these topics (docs/operate/rules.md)."""
    filter: PayloadFilter = None
    """Tests on the JSON payload, such as `{path: $.total, gte: 100}`. A job that fails them is discarded as filtered
    (docs/operate/rules.md). Default: every job is sent."""
    requests: dict[Topic, Request] = Field(default={})
    """The method, path and body by topic (docs/produce/mirroring.md). NAME is a topic, `prefix.*` or `*`, and the most
    specific one applies. Any other job is a POST to `url`."""
    secrets: tuple[Token, ...] = ()
    """Standard Webhooks signing secrets: `whsec_…`, or `whsk_…` (ed25519), with which the receiver needs only a public
    key. List the old and the new one during a rotation."""
    signatures: tuple[Signature, ...] = ()
    auth: Auth | None = None
    httpx: HttpxSection | None = None
    key_suffix: Suffix = ""
    """Text that is appended to idempotency keys, after a `-`. Needed if two destinations have receivers that share a
    store of keys. With `databases`, `{database}` in it stands for the name of the job's database, as in
    `key_suffix: "{database}"`; that is needed if producers write the same key in two databases. A change gives new keys
    to jobs that were sent before, so a receiver does not recognise their copies."""
    insecure_http: bool = False
    """Allows http:// to hosts other than loopback. The payload is then sent unencrypted."""
