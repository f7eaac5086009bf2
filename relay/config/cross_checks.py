"""Cross-field validation: rules that involve several settings. An error about two conflicting keys names both."""

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING

from relay.config import captures
from relay.config.destinations import Defaults, DestinationSettings, Request, RequestEntry, Retry
from relay.config.dsn import contains_secret
from relay.config.endpoints.section import EndpointSignature, EndpointsSection
from relay.config.errors import KeyPath, KeyProblem
from relay.config.multidb import section as databases
from relay.config.secrets import REFERENCE_SYNTAX, Secret, secret_text
from relay.config.sections import ReplicaSection, WebSection
from relay.config.url import host
from relay.model.destination import DATABASE_FIELD
from relay.rules.access.egress import address_error, is_address, is_loopback
from relay.rules.access.token_login import matches_shared_domain
from relay.rules.grace_period import MIN_GRACE_S, SETTLE_MARGIN_S, margin_s
from relay.rules.requests.aws_signing import SIGNATURE_HEADERS
from relay.rules.requests.body_syntax import is_one_field, required_fields
from relay.rules.requests.method_and_path import PING_TOPIC, field_names

if TYPE_CHECKING:
    from relay.config.settings import Settings

_CREDENTIAL_HEADERS = {"authorization", "cookie"}
# A lease must exceed the request timeout by more than this margin, to leave time for recording the outcome.
LEASE_MARGIN_S = 5


def find_conflicts(settings: Settings) -> Iterator[KeyProblem]:
    """Yields a problem for each violation of a rule that involves several settings."""
    replica = settings.replica
    for key, dsn in (("dsn", settings.database.dsn), ("listen_dsn", settings.database.listen_dsn)):
        if settings.database.password and dsn and contains_secret(dsn.get_secret_value()):
            text = "{other} contains a password too; remove one of the two"
            yield KeyProblem(("database", "password"), text, ("database", key))
    yield from _check_database_identity(settings)
    yield from databases.find_problems(settings.database, settings.databases)
    yield from captures.find_problems(settings.captures)
    for path, section in _defaults_and_destinations(settings):
        yield from _check_inheritable_keys(section, path)
        if settings.databases.is_present:
            yield from _reject_total_limits(section, path)
        yield from _check_deadline(section.deadline_s, (*path, "deadline_s"), replica)
    if settings.endpoints.is_present:
        yield from _check_endpoints(settings.endpoints)
        yield from _check_deadline(settings.endpoints.deadline_s, ("endpoints", "deadline_s"), replica)
    if settings.portal.is_present:
        yield from _check_portal(settings)
    yield from _check_grace_period(replica)
    yield from _check_web(settings.web)
    for name, destination in settings.destinations.items():
        yield from _check_destination_keys(destination, ("destinations", name))
        yield from _check_database_field(destination.key_suffix, ("destinations", name, "key_suffix"), settings)
        yield from _check_requests(destination, ("destinations", name, "requests"), settings)


def _check_grace_period(replica: ReplicaSection) -> Iterator[KeyProblem]:
    grace_s, path = replica.termination_grace_s, ("replica", "termination_grace_s")
    if grace_s < MIN_GRACE_S:
        yield KeyProblem(path, f"{grace_s:.15g} s is too short for a graceful shutdown; allow at least {MIN_GRACE_S} s")
    elif replica.has_explicit_drain and replica.drain_s + margin_s(grace_s) > grace_s:
        text = f"{replica.drain_s:.15g} s + {margin_s(grace_s):.15g} s must be at most {{other}}, {grace_s:.15g} s"
        yield KeyProblem(
            ("replica", "drain_s"), f"{text}; lower this value, or remove it to use an automatic drain time", path
        )


def _check_web(web: WebSection) -> Iterator[KeyProblem]:
    if web.trusted_user_header and not web.trusted_proxies:
        text = "requires {other}, which is not set"
        yield KeyProblem(("web", "trusted_user_header"), text, ("web", "trusted_proxies"))
    if web.wake_url and not web.wake_token:
        yield KeyProblem(("web", "wake_url"), "needs {other}; set that, or remove this key", ("web", "wake_token"))


def _check_database_identity(settings: Settings) -> Iterator[KeyProblem]:
    database, path = settings.database, ("database", "identity")
    for key, provider in (("aws_role_arn", "aws"), ("azure_client_id", "azure")):
        if getattr(database, key) and database.identity != provider:
            yield KeyProblem(("database", key), f"needs {{other}} to be {provider}; set that, or remove this key", path)
    if database.identity and database.password:
        yield KeyProblem(path, "{other} is set too; remove one of the two", ("database", "password"))
    for pattern in filter(matches_shared_domain, settings.databases.listed.hosts if database.identity else ()):
        text = (
            f"{pattern} also matches other cloud customers' servers, so a row could send them your {{other}} token; "
            "list only your own hosts"
        )
        yield KeyProblem(("databases", "listed", "hosts"), text, path)


def _check_deadline(deadline_s: float, path: KeyPath, replica: ReplicaSection) -> Iterator[KeyProblem]:
    limits = [("lease_s", replica.lease_s, LEASE_MARGIN_S)]
    if replica.has_explicit_drain:
        limits.append(("drain_s", replica.drain_s, SETTLE_MARGIN_S))
    for key, limit_s, required_margin_s in limits:
        if deadline_s + required_margin_s >= limit_s:
            text = f"{deadline_s:.15g} s + {required_margin_s} s must be less than {{other}}, {limit_s:.15g} s"
            yield KeyProblem(path, text, ("replica", key))


def _reject_total_limits(section: Defaults, path: KeyPath) -> Iterator[KeyProblem]:
    for key in ("max_in_flight", "rate_per_s"):
        if getattr(section, f"{key}_total") is not None:
            text = (
                "cannot be used with {other}, because the limit is tracked in a single database; use the "
                f"per-replica {key} instead"
            )
            yield KeyProblem((*path, f"{key}_total"), text, ("databases",))


def _check_database_field(template: str, path: KeyPath, settings: Settings) -> Iterator[KeyProblem]:
    if DATABASE_FIELD in template and not settings.databases.is_present:
        text = "contains {database}, but {other} is not set, so the database has no name; use a literal name instead"
        yield KeyProblem(path, text, ("databases",))


def _check_requests(destination: DestinationSettings, path: KeyPath, settings: Settings) -> Iterator[KeyProblem]:
    for topic, entry in destination.requests.items():
        yield from _check_condition(entry, (*path, topic))
    for key, request in destination.all_requests().items():
        yield from _check_database_field(request.path, (*path, *key, "path"), settings)
        for name, value in request.query.items():
            yield from _check_database_field(value, (*path, *key, "query", name), settings)
        yield from _check_body(request, (*path, *key), settings)
    yield from _check_ping(destination, path)


def _check_condition(entry: RequestEntry, path: KeyPath) -> Iterator[KeyProblem]:
    if entry.when and not entry.otherwise:
        text = "requires otherwise, the request for payloads that do not match; to discard those jobs, use filter"
        yield KeyProblem((*path, "when"), text)
    if entry.otherwise and not entry.when:
        yield KeyProblem((*path, "otherwise"), "has no effect without when; add a condition, or remove otherwise")


def _check_body(request: Request, path: KeyPath, settings: Settings) -> Iterator[KeyProblem]:
    for key in ("body", "content_type"):
        if getattr(request, key) and not request.send_body:
            yield KeyProblem((*path, key), "has no effect, since {other} is false; remove one", (*path, "send_body"))
    if request.body and is_one_field(request.body.parsed) and "json" not in (request.content_type or "json").lower():
        text = (
            "is always JSON, so a string would be sent in quotes; remove it to send the payload unchanged, or change "
            "{other}"
        )
        yield KeyProblem((*path, "body"), text, (*path, "content_type"))
    if request.body and "database" in required_fields(request.body.parsed):
        yield from _check_database_field(DATABASE_FIELD, (*path, "body"), settings)


def _check_ping(destination: DestinationSettings, path: KeyPath) -> Iterator[KeyProblem]:
    """Checks that a test delivery (`relay ping`) cannot delete or overwrite real data at the receiver."""
    if (ping := destination.requests.get(PING_TOPIC)) is None:
        return
    if ping.method == "DELETE":
        yield KeyProblem((*path, PING_TOPIC, "method"), "a test delivery cannot use DELETE; use POST, PUT or PATCH")
    if set(field_names(ping.path)) - {"database"}:
        text = "a test delivery has no entity key or tenant; write a fixed path, such as /relay-ping"
        yield KeyProblem((*path, PING_TOPIC, "path"), text)
    if any(set(field_names(value)) - {"database"} for value in ping.query.values()):
        yield KeyProblem((*path, PING_TOPIC, "query"), "a test delivery has no entity key or tenant; use fixed values")
    if ping.when:
        yield KeyProblem((*path, PING_TOPIC, "when"), "a test delivery has a fixed payload; remove when and otherwise")
    if ping.body and any(name.startswith(("entity_", "tenant")) for name in required_fields(ping.body.parsed)):
        text = "a test delivery has no entity key or tenant; remove the field, or give it a default"
        yield KeyProblem((*path, PING_TOPIC, "body"), text)
    paths_in_use = {"", "/", *(other.path for key, other in destination.all_requests().items() if key[0] != PING_TOPIC)}
    if ping.method in {"PUT", "PATCH"} and ping.path in paths_in_use:
        text = "a test delivery would overwrite the resource at this path; use a dedicated path, such as /relay-ping"
        yield KeyProblem((*path, PING_TOPIC, "path"), text)


def _check_retry(retry: Retry, path: KeyPath) -> Iterator[KeyProblem]:
    if retry.cap_s < retry.base_s:
        text = f"{retry.cap_s:.15g} s is less than {{other}}, {retry.base_s:.15g} s"
        yield KeyProblem((*path, "cap_s"), text, (*path, "base_s"))


def _check_endpoints(section: EndpointsSection) -> Iterator[KeyProblem]:
    if not section.keys:
        yield KeyProblem(
            ("endpoints", "keys"),
            f"no key is set: generate one with `openssl rand -base64 32` and list it as {REFERENCE_SYNTAX}",
        )
    if not section.topics:
        yield KeyProblem(("endpoints", "topics"), "no topic is set: list the topics that customers may receive")
    yield from _check_retry(section.retry, ("endpoints", "retry"))
    yield from _check_endpoint_proxy(section)
    if section.effective_collect_disabled_s > section.discard_after_s:
        text = f"must be at most {{other}}, {section.discard_after_s:.15g} s, or the collected jobs would expire"
        yield KeyProblem(("endpoints", "collect_disabled_s"), text, ("endpoints", "discard_after_s"))
    for index, signature in enumerate(section.signatures):
        if signature.header is None and not _only_adds_headers(signature):
            text = "is required, unless the entry has only id_header or topic_header"
            yield KeyProblem(("endpoints", "signatures", index, "header"), text)
    yield from _check_duplicate_headers(
        (name, ("endpoints", "signatures", index, key))
        for index, signature in enumerate(section.signatures)
        for key in ("header", "timestamp_header", "id_header", "topic_header")
        if (name := getattr(signature, key)) is not None
    )


def _check_endpoint_proxy(section: EndpointsSection) -> Iterator[KeyProblem]:
    if section.proxy is not None and section.proxy_test_url is None:
        text = (
            "is required with {other}: set it to a URL that you control and that responds through the proxy, such as "
            "your website"
        )
        yield KeyProblem(("endpoints", "proxy_test_url"), text, ("endpoints", "proxy"))
    for key in ("proxy_test_url", "proxy_enforces_egress"):
        if section.proxy is None and getattr(section, key):
            text = "needs {other}, which is not set; set it, or remove this key to connect directly"
            yield KeyProblem(("endpoints", key), text, ("endpoints", "proxy"))


def _only_adds_headers(signature: EndpointSignature) -> bool:
    explicit_keys = set(signature.model_dump(exclude_unset=True, exclude_none=True))
    return bool(explicit_keys) and explicit_keys <= {"id_header", "topic_header"}


def _check_portal(settings: Settings) -> Iterator[KeyProblem]:
    if settings.portal.url is None:
        yield KeyProblem(("portal", "url"), "is required: set it to the public URL of the portal")
    if not settings.endpoints.is_present:
        yield KeyProblem(("portal",), "requires the endpoints section, which is missing")
    if settings.portal.port and settings.portal.port == settings.web.port:
        text = "is the same as {other}; the portal is exposed to the internet, so it needs a separate port"
        yield KeyProblem(("portal", "port"), text, ("web", "port"))


def _defaults_and_destinations(settings: Settings) -> Iterator[tuple[KeyPath, Defaults]]:
    yield ("defaults",), settings.defaults
    for name, destination in settings.destinations.items():
        yield ("destinations", name), destination


def _check_inheritable_keys(section: Defaults, path: KeyPath) -> Iterator[KeyProblem]:
    """Checks the keys that `defaults` and destinations have in common."""
    yield from _check_retry(section.retry, (*path, "retry"))
    for key in ("success_statuses", "rate_limit_statuses"):
        if overlap := getattr(section, key) & section.permanent_statuses:
            text = f"contains {min(overlap)}, which is also in {{other}}; remove it from one of the two"
            yield KeyProblem((*path, key), text, (*path, "permanent_statuses"))
    if section.tls.client_key_file and not section.tls.client_certificate_file:
        text = f"{section.tls.client_key_file} has no certificate; {{other}} is not set"
        yield KeyProblem((*path, "tls", "client_key_file"), text, (*path, "tls", "client_certificate_file"))
    for name, value in section.headers.items():
        if name.lower() in _CREDENTIAL_HEADERS and not isinstance(value, Secret):
            yield KeyProblem((*path, "headers", name), f"is a credential; use a secret reference: {REFERENCE_SYNTAX}")


def _check_destination_keys(destination: DestinationSettings, path: KeyPath) -> Iterator[KeyProblem]:
    """Checks the keys that only destinations have."""
    yield from _check_url_allowed(destination, secret_text(destination.url), path, (*path, "url"))
    if destination.auth is not None:
        methods = [name for name, method in destination.auth if method is not None]
        if len(methods) != 1:
            advice = "set exactly one of bearer, basic, oauth2, aws, google or azure"
            if not methods and "google" in destination.auth.model_fields_set:
                advice = "write `google: {}` for the default audience"
            yield KeyProblem((*path, "auth"), f"has {' and '.join(methods) or 'no authentication method'}; {advice}")
        if destination.auth.oauth2 is not None:
            yield from _check_url_allowed(
                destination,
                secret_text(destination.auth.oauth2.token_url),
                path,
                (*path, "auth", "oauth2", "token_url"),
            )
    if destination.httpx is not None and destination.auth is not None:
        text = "cannot be combined with {other}; remove one of the two"
        yield KeyProblem((*path, "httpx"), text, (*path, "auth"))
    if destination.httpx is not None and destination.httpx.arguments and destination.httpx.auth is None:
        text = "requires {other}, the callable that takes these arguments; set it, or remove this key"
        yield KeyProblem((*path, "httpx", "arguments"), text, (*path, "httpx", "auth"))
    if destination.signed and not (destination.secrets or destination.signatures):
        text = "no signing secret: list one, or set {other} to false"
        yield KeyProblem((*path, "secrets"), text, (*path, "signed"))
    for key, listed in (("secrets", destination.secrets), ("signatures", destination.signatures)):
        if listed and not destination.signed:
            text = f"{len(listed)} listed, but {{other}} is false; remove one of the two"
            yield KeyProblem((*path, key), text, (*path, "signed"))
    yield from _check_headers(destination, path)
    yield from _check_success_when(destination, path)


def _check_success_when(destination: DestinationSettings, path: KeyPath) -> Iterator[KeyProblem]:
    """Checks that `success_when` lists only statuses that can count as delivered. It never applies to any other."""
    checks = [
        ((*path, "requests", *key), request.success_when, request.also_delivered)
        for key, request in destination.all_requests().items()
    ]
    checks.append(
        (
            path,
            destination.success_when,
            frozenset(status for _, _, also_delivered in checks for status in also_delivered),
        )
    )
    for check_path, check, also_delivered in checks:
        if check and (
            unused := check.statuses.difference(also_delivered, destination.success_statuses or range(200, 300))
        ):
            setting = "success_statuses" if min(unused) < 300 else "also_delivered in requests"
            text = f"contains {min(unused)}, which never counts as delivered; remove it, or add it to {setting}"
            yield KeyProblem((*check_path, "success_when", "statuses"), text)


def _check_url_allowed(destination: DestinationSettings, url: str, path: KeyPath, key: KeyPath) -> Iterator[KeyProblem]:
    """Checks the `url` at `key` against `insecure_http` and `egress`. `url` is empty if it is an unreadable secret."""
    if not url:
        return
    name = host(url)
    if url[:7].lower() == "http://" and not destination.insecure_http and not is_loopback(name):
        text = f"plain http to {name}: use https, or set {{other}} to true (it is false)"
        yield KeyProblem(key, text, (*path, "insecure_http"))
    if destination.proxy is None and is_address(name) and (error := address_error(name, destination.egress)):
        yield KeyProblem(key, f"{error}; {{other}} does not allow it", (*path, "egress"))


def _check_headers(destination: DestinationSettings, path: KeyPath) -> Iterator[KeyProblem]:
    """Checks that no header is set twice, and that every signed timestamp is also sent to the receiver."""
    headers: list[tuple[str, KeyPath]] = [(name, (*path, "headers", name)) for name in destination.headers]
    if destination.auth is not None:
        added = ("Authorization", *(SIGNATURE_HEADERS if destination.auth.aws is not None else ()))
        headers += [(name, (*path, "auth")) for name in added]
    for index, signature in enumerate(destination.signatures):
        signature_path: KeyPath = (*path, "signatures", index)
        headers.append((signature.header, (*signature_path, "header")))
        if signature.timestamp_header is not None:
            headers.append((signature.timestamp_header, (*signature_path, "timestamp_header")))
        sends_timestamp = destination.secrets or signature.timestamp_header or "{timestamp}" in signature.prefix
        if "{timestamp}" in signature.content and not sends_timestamp:
            yield KeyProblem(
                (*signature_path, "content"),
                "contains {timestamp}, but no header sends the timestamp: set {other}",
                (*signature_path, "timestamp_header"),
            )
    yield from _check_duplicate_headers(headers)


def _check_duplicate_headers(headers: Iterable[tuple[str, KeyPath]]) -> Iterator[KeyProblem]:
    first_paths: dict[str, KeyPath] = {}
    for name, key in headers:
        if (other := first_paths.setdefault(name.lower(), key)) != key:
            yield KeyProblem(key, "is the same header as {other}", other)
