"""Converts settings to `relay.model` objects, reading and validating their secrets, headers and certificates."""

import hashlib
import itertools
import json
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Literal

from relay.config import credentials
from relay.config.destinations import DestinationSettings, Request, RequestEntry, Retry
from relay.config.endpoints.keyring import decode_key
from relay.config.endpoints.section import EndpointSignature, EndpointsSection
from relay.config.errors import KeyPath, KeyProblem
from relay.config.secrets import Secret
from relay.config.sections import WebSection
from relay.config.url import validate_proxy_url
from relay.model import destination as model
from relay.model.body import NO_BODY
from relay.model.endpoints import CatalogTopic, EndpointPolicy, EndpointProxy, SignatureScheme
from relay.rules.requests.method_and_path import field_names, path_with_query, sort_by_precedence
from relay.text.pem import MAX_FILE_BYTES

_MIN_TOKEN_LENGTH = 20
_TokenName = model.Role | Literal["wake"]
# The destination settings that need conversion. All others are copied to the model's field of the same name, so a new
# setting without such a field raises a TypeError instead of being ignored.
_CREDENTIAL_FIELDS = {"url", "headers", "auth", "httpx", "insecure_http", "secrets", "signed", "signatures"}
_CONVERTED_FIELDS = {"proxy", "retry", "success_statuses", "rate_limit_statuses", "retention", "tls", "requests"}
#: The `endpoints` settings that `relay sync` writes to the database.
SYNCED_KEYS = ("topics", "enabled", "max_per_tenant", "insecure_http", "collect_disabled_s")
# The `endpoints` settings that go into the `Destination` used as a template for all endpoints, or that need conversion.
# All other settings are copied to the `EndpointPolicy` field of the same name.
_ENDPOINT_TEMPLATE_FIELDS = {"deadline_s", "connect_timeout_s", "max_in_flight", "egress", "failing_after_s"}
_CONVERTED_ENDPOINT_FIELDS = {
    "keys",
    "topics",
    "collect_disabled_s",
    "signatures",
    "retry",
    "tls",
    "proxy",
    "proxy_test_url",
    "proxy_enforces_egress",
}


def resolve_destination(
    name: str, settings: DestinationSettings, problems: list[KeyProblem], *, offline: bool = False
) -> model.Destination:
    """Builds a `model.Destination`. Appends to `problems` for each unusable secret, header or file.

    If `offline` is true, this machine need not have the destination's TLS files or cloud SDK.
    """
    path: KeyPath = ("destinations", name)
    files = [(key, file) for key, file in settings.tls if key.endswith("_file") and file and not offline]
    for key, file in files:
        if error := _file_error(file):
            problems.append(KeyProblem((*path, "tls", key), error))
    problems += _check_body_secrets(settings, path)
    copied = {key: value for key, value in settings if key not in _CREDENTIAL_FIELDS | _CONVERTED_FIELDS}
    return model.Destination(
        name=name,
        **credentials.resolve(name, settings, path, problems, needs_sdk=not offline),
        proxy=_resolve_proxy(settings, (*path, "proxy"), problems),
        retry=resolve_retry(settings.retry),
        early_off_by=_keys_disabling_early_tries(settings.retry),
        statuses=model.StatusRules(settings.success_statuses, settings.rate_limit_statuses),
        retention=model.DestinationRetention(**settings.retention.model_dump()),
        tls=model.Tls(**settings.tls.model_dump(), contents=tuple((key, file_digest(file)) for key, file in files)),
        requests=resolve_requests(settings),
        **copied,
    )


def resolve_retry(section: Retry) -> model.RetryPolicy:
    """Converts a `retry` section."""
    return model.RetryPolicy(**section.model_dump(exclude={"early"}), early=not _keys_disabling_early_tries(section))


def _keys_disabling_early_tries(section: Retry) -> tuple[str, ...]:
    """Returns the settings that disable early tries (extra retries that do not count toward `max_attempts`).

    Custom backoff settings disable early tries unless `early` is true, so that the configured delays are respected.
    """
    if section.early is None:
        return tuple(sorted(section.explicit_delay_keys))
    return () if section.early else ("early",)


def resolve_requests(settings: DestinationSettings) -> tuple[model.RequestTemplate, ...]:
    """Returns the `requests` entries as templates, with the most specific topic pattern first."""
    return sort_by_precedence([_entry_template(topic, entry) for topic, entry in settings.requests.items()])


def _entry_template(topic: str, entry: RequestEntry) -> model.RequestTemplate:
    otherwise = _request_template(topic, entry.otherwise) if entry.otherwise else None
    return replace(_request_template(topic, entry), when=entry.when, otherwise=otherwise)


def _request_template(topic: str, entry: Request) -> model.RequestTemplate:
    body, content_type = None if entry.send_body else NO_BODY, entry.content_type
    if entry.body:
        body, content_type = entry.body.parsed, content_type or "application/json"
    path = path_with_query(entry.path, entry.query)
    has_target = "path" in entry.model_fields_set or field_names(path) or entry.body
    return model.RequestTemplate(
        topic,
        entry.method,
        path,
        tuple(sorted(entry.also_delivered)),
        body,
        content_type,
        entry.success_when,
        lacks_target=entry.method == "DELETE" and not has_target,
    )


def _check_body_secrets(settings: DestinationSettings, path: KeyPath) -> Iterator[KeyProblem]:
    for key, entry in settings.all_requests().items():
        for secret_path, secret in entry.body.secrets if entry.body else ():
            if secret.error:
                text = (
                    f"{secret.error}; a mapping whose only key is env or file is a secret reference, even inside a body"
                )
                yield KeyProblem((*path, "requests", *key, "body", *secret_path), text)


def resolve_endpoints(section: EndpointsSection, problems: list[KeyProblem]) -> EndpointPolicy:
    """Builds the `EndpointPolicy`. Appends to `problems` for each unusable encryption key, CA file or proxy."""
    keys = []
    for index, secret in enumerate(section.keys):
        try:
            keys.append(decode_key(secret.text()))
        except ValueError as error:
            problems.append(KeyProblem(("endpoints", "keys", index), secret.error or f"{secret.origin}: {error}"))
    ca_file = section.tls.ca_file
    if ca_file and (file_error := _file_error(ca_file)):
        problems.append(KeyProblem(("endpoints", "tls", "ca_file"), file_error))
    template = model.Destination(
        name="endpoints",
        url="",
        retry=resolve_retry(section.retry),
        tls=model.Tls(**section.tls.model_dump(), contents=(("ca_file", file_digest(ca_file)),) if ca_file else ()),
        **{key: getattr(section, key) for key in _ENDPOINT_TEMPLATE_FIELDS},
    )
    proxy = _resolve_proxy(section, ("endpoints", "proxy"), problems)
    return EndpointPolicy(
        proxy=EndpointProxy(proxy, section.proxy_test_url or "", section.proxy_enforces_egress) if proxy else None,
        keys=tuple(keys),
        topics=_topic_catalog(section),
        collect_disabled_s=section.effective_collect_disabled_s,
        template=template,
        signatures=tuple(map(_signature_scheme, section.signatures)),
        **{key: value for key, value in section if key not in _CONVERTED_ENDPOINT_FIELDS | _ENDPOINT_TEMPLATE_FIELDS},
    )


def apply_synced_keys(policy: EndpointPolicy, section: EndpointsSection) -> EndpointPolicy:
    """Returns `policy`, updated from `section` with the settings that `relay sync` writes to the database."""
    others = {key: getattr(section, key) for key in SYNCED_KEYS if key not in _CONVERTED_ENDPOINT_FIELDS}
    collect_disabled_s = section.effective_collect_disabled_s
    return replace(policy, topics=_topic_catalog(section), collect_disabled_s=collect_disabled_s, **others)


def _topic_catalog(section: EndpointsSection) -> tuple[CatalogTopic, ...]:
    return tuple(
        CatalogTopic(name, entry.description, None if entry.example is None else json.dumps(entry.example))
        for name, entry in section.topics.items()
    )


def _signature_scheme(signature: EndpointSignature) -> SignatureScheme:
    extra_headers = ((signature.id_header, "{id}"), (signature.topic_header, "{topic}"))
    template = model.Signature(
        header=signature.header,
        secret=b"",
        default_headers=tuple((name, field) for name, field in extra_headers if name is not None),
        **signature.model_dump(exclude={"header", "key", "id_header", "topic_header"}, exclude_none=True),
    )
    return SignatureScheme(template, decodes_secret=signature.key == "decoded")


def resolve_tokens(web: WebSection, problems: list[KeyProblem]) -> dict[model.Role, str]:
    """Returns the configured dashboard and API tokens by role. Appends to `problems` for each unusable token."""
    return {role: token for role, token in _web_tokens(web, problems).items() if role != "wake"}


def resolve_wake_token(web: WebSection, problems: list[KeyProblem]) -> str | None:
    """Returns `web.wake_token`, or None. Like `resolve_tokens`, appends to `problems` for every unusable web token."""
    return _web_tokens(web, problems).get("wake")


def _web_tokens(web: WebSection, problems: list[KeyProblem]) -> dict[_TokenName, str]:
    secrets: dict[_TokenName, Secret | None] = {
        "admin": web.admin_token,
        "viewer": web.viewer_token,
        "endpoints": web.endpoints_token,
        "wake": web.wake_token,
    }
    tokens: dict[_TokenName, str] = {}
    for name, secret in secrets.items():
        if secret is None:
            continue
        path = ("web", f"{name}_token")
        try:
            tokens[name] = secret.text()
        except ValueError as error:
            problems.append(KeyProblem(path, str(error)))
            continue
        if len(tokens[name]) < _MIN_TOKEN_LENGTH or not tokens[name].isascii() or not tokens[name].isprintable():
            text = f"expected at least {_MIN_TOKEN_LENGTH} visible ASCII characters, from `openssl rand -hex 24`"
            problems.append(KeyProblem(path, f"{secret.origin}: {text}"))
    for first, second in itertools.combinations(tokens, 2):
        if tokens[first] == tokens[second]:
            problems.append(KeyProblem(("web", f"{second}_token"), "is the same as {other}", ("web", f"{first}_token")))
    return tokens


def file_digest(file: str) -> bytes:
    """Returns a digest of the file's content, or of the exception's type name if the file cannot be read."""
    try:
        with Path(file).open("rb") as stream:
            return hashlib.sha256(stream.read(MAX_FILE_BYTES)).digest()
    except (OSError, ValueError) as error:
        return hashlib.sha256(type(error).__name__.encode()).digest()


def _file_error(file: str) -> str | None:
    """Returns an error message if the file cannot be opened, and otherwise None."""
    try:
        with Path(file).open("rb"):
            return None
    except (OSError, ValueError) as error:
        if not file.isprintable() or "-----" in file:
            return "is not a file name"
        return f"{file} cannot be read: {getattr(error, 'strerror', None) or 'not a file name'}"


def _resolve_proxy(
    settings: DestinationSettings | EndpointsSection, path: KeyPath, problems: list[KeyProblem]
) -> str | None:
    if not isinstance(settings.proxy, Secret):
        return settings.proxy
    try:
        return validate_proxy_url(settings.proxy.text())
    except ValueError as error:
        problems.append(KeyProblem(path, str(error)))
        return None
