"""The keys of the section `endpoints`; see `relay.config.sections`."""

import json
from typing import Annotated, Any, Literal

from pydantic import AfterValidator, BeforeValidator, Field, WithJsonSchema

from relay.config.destinations import Retry
from relay.config.sections import Section
from relay.config.url import webhook
from relay.config.value_types import (
    TOPIC_RULE,
    Content,
    Egress,
    File,
    HeaderName,
    Number,
    Prefix,
    Proxy,
    Seconds,
    SecondsOrZero,
    Token,
    TopicHeaderName,
    matching,
)
from relay.model.destination import DEFAULT_DEADLINE_S, Revealed

_DAY_S = 86_400.0


def _example(value: object) -> object:
    try:
        json.dumps(value, allow_nan=False)
    except (TypeError, ValueError):
        raise ValueError("expected a payload that can be written as JSON") from None
    return value


CatalogueName = Annotated[
    str,
    matching(
        r"(?!relay\.)[A-Za-z0-9_][A-Za-z0-9_.:/-]{0,254}", f"a topic ({TOPIC_RULE}) that does not begin with relay."
    ),
]


class TopicEntry(Section):
    """A topic of the catalogue, as customers see it."""

    description: str = Field(default="", max_length=1_024)
    """When the event happens."""
    example: Annotated[Any, AfterValidator(_example), WithJsonSchema({"type": "JSON value"})] = None
    """A payload. A test event for this topic sends it."""


class EndpointSignature(Section):
    """Further HMACs, for customers who verify another sender's signatures (docs/produce/moving-endpoints.md)."""

    header: HeaderName | None = None
    """Header with the signature. An entry without it signs nothing, and has only `id_header` or `topic_header`."""
    key: Literal["text", "decoded"] = "text"
    """The key of the HMAC: the endpoint's secret as it is written, or the bytes in base64 after its `whsec_`."""
    algorithm: Literal["sha256", "sha512", "sha1"] = "sha256"
    """Hash function of the HMAC."""
    encoding: Literal["hex", "base64"] = "hex"
    """How the HMAC is written."""
    prefix: Prefix = ""
    """Text before the HMAC. It may contain `{timestamp}` and `{id}`."""
    separator: Annotated[str, matching(r"[ -~]{1,16}", "1 to 16 ASCII characters")] | None = None
    """Text between the HMACs of the new and the previous secret after a rotation. Without it, only the previous secret
    signs this header until the overlap ends."""
    content: Content = "{body}"
    """What is signed: text with `{body}`, `{timestamp}` and `{id}`."""
    timestamp_header: HeaderName | None = None
    """Header with the timestamp, if receivers read it from one."""
    id_header: HeaderName | None = None
    """Header with the idempotency key, if receivers read it from one."""
    topic_header: TopicHeaderName | None = None
    """Header with the topic, if receivers read it from one. It may be `webhook-topic`."""


class EndpointTls(Section):
    """How the certificates of endpoints are verified."""

    ca_file: File | None = None
    """Certificate authorities to trust instead of the system's, as PEM."""
    minimum_version: Annotated[Literal["1.2", "1.3"], BeforeValidator(str)] = "1.2"
    """Oldest TLS version that is accepted."""


class EndpointsSection(Section):
    """Webhooks that tenants own (docs/produce/endpoints.md). They inherit nothing from `defaults`."""

    keys: tuple[Token, ...] = ()
    """Keys for the endpoints' URLs, headers and secrets, each from `openssl rand -base64 32`. The first encrypts, and
    all decrypt. Without its key an endpoint is lost, so keep a copy apart from the database's backups."""
    topics: dict[CatalogueName, TopicEntry] = Field(default={})
    """The catalogue: the only topics that endpoints can receive. `relay sync` applies it, without a restart."""
    enabled: bool = True
    """With `false`, after `relay sync`, no endpoint gets new jobs and none can be added. Waiting jobs are sent."""
    max_per_tenant: Annotated[int, Field(ge=1, le=100), Number] = 20
    """Maximum number of endpoints of one tenant. `relay sync` applies it."""
    egress: Egress = "public"
    """Addresses that the relay may connect to for an endpoint. Link-local and cloud metadata addresses are always
    refused."""
    insecure_http: bool = False
    """Allows http:// URLs. Payloads are then sent unencrypted."""
    proxy: Proxy = Field(default=None, repr=False)
    """HTTP proxy for every request to an endpoint (docs/deploy/endpoint-proxy.md). `egress` still applies to the
    endpoints' addresses, and not to the proxy's."""
    proxy_test_url: Annotated[str, AfterValidator(webhook)] | None = None
    """A URL of yours that always answers a GET through the proxy, with any status; required with `proxy`. A failed
    attempt counts against its endpoint only if this URL answers."""
    proxy_enforces_egress: bool = False
    """States that the proxy refuses forbidden addresses itself. It then gets the names of hosts, and `egress` applies
    only to URLs with an address."""
    tls: EndpointTls = EndpointTls()
    deadline_s: Seconds = DEFAULT_DEADLINE_S
    """Time limit for a whole attempt. Time that a new connection waits for the replica's CPU does not count."""
    connect_timeout_s: Seconds = 5.0
    """Time limit for DNS, connect and TLS, within `deadline_s`."""
    max_in_flight: Annotated[int, Field(ge=1, le=10_000), Number] = 16
    """Maximum number of concurrent requests to an endpoint from each replica."""
    max_in_flight_per_tenant: Annotated[int, Field(ge=1, le=10_000), Number] = 64
    """Maximum number of concurrent requests to all endpoints of a tenant from each replica."""
    retry: Retry = Retry()
    probe_cap_s: Seconds = 3_600.0
    """Longest wait between two probes of a failing endpoint, unless its Retry-After is longer."""
    failing_after_s: Seconds = 300.0
    """Time without a delivery, while attempts fail, until the event `relay.endpoint.failing` is written."""
    disable_after_s: Seconds = 5 * _DAY_S
    """Time without a delivery, while attempts fail, until an endpoint is disabled. A pause of this length disables it
    too."""
    collect_disabled_s: SecondsOrZero = 0
    """How long an endpoint that the relay has disabled still gets new jobs. They wait, so a tenant that enables it by
    then misses nothing. It applies to endpoints that are disabled after `relay sync`."""
    discard_after_s: Seconds = 30 * _DAY_S
    """Age at which the waiting and dead jobs of endpoints are discarded as expired."""
    rotation_overlap_s: Seconds = _DAY_S
    """How long the previous secret signs too after a rotation."""
    signatures: tuple[EndpointSignature, ...] = ()
    reveal: frozenset[Revealed] = frozenset()
    """What endpoints get although it tells about you: `trace_context`, the jobs' own `headers`, and `sequence`, the
    header from which a customer can compute your total volume."""
    tests_per_hour: Annotated[int, Field(ge=0, le=1_000_000), Number] = 60
    """Maximum number of test events that a tenant can start in an hour, over all replicas. A retry counts as one, and
    so does a change that ends a wait: resuming a failing endpoint, or saving its URL or headers."""
    resends_per_hour: Annotated[int, Field(ge=0, le=100_000_000), Number] = 10_000
    """Maximum number of jobs that a tenant can have sent again in an hour, over all replicas."""

    @property
    def is_present(self) -> bool:
        """Whether the configuration has any key of this section."""
        return bool(self.model_fields_set)
