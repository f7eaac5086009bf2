"""Turns settings into the plain values that the relay uses: secrets, headers and certificates are read and checked."""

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
from relay.rules.requests.method_and_path import path_with_query, sort_by_precedence
from relay.text.pem import MAX_FILE_BYTES

_SHORTEST_TOKEN = 20
_TokenName = model.Role | Literal["wake"]
# The destination settings that need conversion. All others are copied to the model's field of the same name, so a new
# setting without such a field raises a TypeError instead of being ignored.
_CREDENTIAL_FIELDS = {"url", "headers", "auth", "httpx", "insecure_http", "secrets", "signed", "signatures"}
_CONVERTED_FIELDS = {"proxy", "retry", "success_statuses", "rate_limit_statuses", "retention", "tls", "requests"}
#: The keys of `endpoints` that a sync writes to the database.
SYNCED_KEYS = ("topics", "enabled", "max_per_tenant", "insecure_http", "collect_disabled_s")
# The same rule applies to the `endpoints` section. Its other settings are copied to `EndpointPolicy`.
_ENDPOINT_TEMPLATE_FIELDS = {"deadline_s", "connect_timeout_s", "max_in_flight", "egress", "failing_after_s"}
_CONVERTED_ENDPOINT_FIELDS = {
    "keys",
    "topics",
    "signatures",
    "retry",
    "tls",
    "proxy",
    "proxy_test_url",
    "proxy_enforces_egress",
}


def resolve_destination(name: str, settings: DestinationSettings, problems: list[KeyProblem]) -> model.Destination:
    """Return the destination as a plain value; adds a problem for each secret, header or file that is unusable."""
    path: KeyPath = ("destinations", name)
    files = [(key, file) for key, file in settings.tls if key.endswith("_file") and file]
    for key, file in files:
        if fault := _unreadable(file):
            problems.append(KeyProblem((*path, "tls", key), fault))
    problems += _unreadable_in_bodies(settings, path)
    copied = {key: value for key, value in settings if key not in _CREDENTIAL_FIELDS | _CONVERTED_FIELDS}
    return model.Destination(
        name=name,
        **credentials.resolve(name, settings, path, problems),
        proxy=_proxy(settings, (*path, "proxy"), problems),
        retry=_retry(settings.retry),
        early_off_by=_early_off_by(settings.retry),
        statuses=model.StatusRules(settings.success_statuses, settings.rate_limit_statuses),
        retention=model.DestinationRetention(**settings.retention.model_dump()),
        tls=model.Tls(**settings.tls.model_dump(), contents=tuple((key, file_digest(file)) for key, file in files)),
        requests=resolve_requests(settings),
        **copied,
    )


def _retry(section: Retry) -> model.RetryPolicy:
    return model.RetryPolicy(**section.model_dump(exclude={"early"}), early=not _early_off_by(section))


def _early_off_by(section: Retry) -> tuple[str, ...]:
    """Return the keys that turn early tries off. Whoever has chosen delays keeps them, unless `early` is true."""
    if section.early is None:
        return tuple(sorted(section.explicit_delay_keys))
    return () if section.early else ("early",)


def resolve_requests(settings: DestinationSettings) -> tuple[model.RequestTemplate, ...]:
    """Return the entries of `requests` in the order in which they are tried."""
    return sort_by_precedence([_entry_form(topic, each) for topic, each in settings.requests.items()])


def _entry_form(topic: str, entry: RequestEntry) -> model.RequestTemplate:
    otherwise = _request_form(topic, entry.otherwise) if entry.otherwise else None
    return replace(_request_form(topic, entry), when=entry.when, otherwise=otherwise)


def _request_form(topic: str, entry: Request) -> model.RequestTemplate:
    body, content_type = None if entry.send_body else NO_BODY, entry.content_type
    if entry.body:
        body, content_type = entry.body.parsed, content_type or "application/json"
    path = path_with_query(entry.path, entry.query)
    return model.RequestTemplate(
        topic, entry.method, path, tuple(sorted(entry.also_delivered)), body, content_type, entry.success_when
    )


def _unreadable_in_bodies(settings: DestinationSettings, path: KeyPath) -> Iterator[KeyProblem]:
    for key, entry in settings.all_requests().items():
        for place, secret in entry.body.secrets if entry.body else ():
            if secret.error:
                text = (
                    f"{secret.error}; a mapping whose only key is env or file is a secret reference, even inside a body"
                )
                yield KeyProblem((*path, "requests", *key, "body", *place), text)


def resolve_endpoints(section: EndpointsSection, problems: list[KeyProblem]) -> EndpointPolicy:
    """Return the section as a plain value; adds a problem for each key or file that is unusable."""
    keys = []
    for index, secret in enumerate(section.keys):
        try:
            keys.append(decode_key(secret.text()))
        except ValueError as error:
            problems.append(KeyProblem(("endpoints", "keys", index), secret.error or f"{secret.origin}: {error}"))
    ca_file = section.tls.ca_file
    if ca_file and (fault := _unreadable(ca_file)):
        problems.append(KeyProblem(("endpoints", "tls", "ca_file"), fault))
    template = model.Destination(
        name="endpoints",
        url="",
        retry=_retry(section.retry),
        tls=model.Tls(**section.tls.model_dump(), contents=(("ca_file", file_digest(ca_file)),) if ca_file else ()),
        **{key: getattr(section, key) for key in _ENDPOINT_TEMPLATE_FIELDS},
    )
    proxy = _proxy(section, ("endpoints", "proxy"), problems)
    return EndpointPolicy(
        proxy=EndpointProxy(proxy, section.proxy_test_url or "", section.proxy_enforces_egress) if proxy else None,
        keys=tuple(keys),
        topics=_catalogue(section),
        template=template,
        signatures=tuple(map(_scheme, section.signatures)),
        **{key: value for key, value in section if key not in _CONVERTED_ENDPOINT_FIELDS | _ENDPOINT_TEMPLATE_FIELDS},
    )


def apply_synced_keys(policy: EndpointPolicy, section: EndpointsSection) -> EndpointPolicy:
    """Return `policy` with the values of `section` that a sync writes to the database."""
    others = {key: getattr(section, key) for key in SYNCED_KEYS if key != "topics"}
    return replace(policy, topics=_catalogue(section), **others)


def _catalogue(section: EndpointsSection) -> tuple[CatalogTopic, ...]:
    return tuple(
        CatalogTopic(name, each.description, None if each.example is None else json.dumps(each.example))
        for name, each in section.topics.items()
    )


def _scheme(each: EndpointSignature) -> SignatureScheme:
    added = ((each.id_header, "{id}"), (each.topic_header, "{topic}"))
    template = model.Signature(
        header=each.header,
        secret=b"",
        default_headers=tuple((name, field) for name, field in added if name is not None),
        **each.model_dump(exclude={"header", "key", "id_header", "topic_header"}, exclude_none=True),
    )
    return SignatureScheme(template, decodes_secret=each.key == "decoded")


def resolve_tokens(web: WebSection, problems: list[KeyProblem]) -> dict[model.Role, str]:
    """Return the tokens of the dashboard and the API that are set, by role; adds a problem for each unusable one."""
    return {role: token for role, token in _web_tokens(web, problems).items() if role != "wake"}


def resolve_wake_token(web: WebSection, problems: list[KeyProblem]) -> str | None:
    """Return the token of wake requests, which has no role; adds the same problems as `resolve_tokens`."""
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
        if len(tokens[name]) < _SHORTEST_TOKEN or not tokens[name].isascii() or not tokens[name].isprintable():
            text = f"expected at least {_SHORTEST_TOKEN} visible ASCII characters, from `openssl rand -hex 24`"
            problems.append(KeyProblem(path, f"{secret.origin}: {text}"))
    for first, second in itertools.combinations(tokens, 2):
        if tokens[first] == tokens[second]:
            problems.append(KeyProblem(("web", f"{second}_token"), "is the same as {other}", ("web", f"{first}_token")))
    return tokens


def file_digest(file: str) -> bytes:
    """Return a digest of the file's content, or of the kind of error if it cannot be read."""
    try:
        with Path(file).open("rb") as stream:
            return hashlib.sha256(stream.read(MAX_FILE_BYTES)).digest()
    except (OSError, ValueError) as error:
        return hashlib.sha256(type(error).__name__.encode()).digest()


def _unreadable(file: str) -> str | None:
    """Return why a file cannot be read, or None."""
    try:
        with Path(file).open("rb"):
            return None
    except (OSError, ValueError) as error:
        if not file.isprintable() or "-----" in file:
            return "is not a file name"
        return f"{file} cannot be read: {getattr(error, 'strerror', None) or 'not a file name'}"


def _proxy(settings: DestinationSettings | EndpointsSection, path: KeyPath, problems: list[KeyProblem]) -> str | None:
    if not isinstance(settings.proxy, Secret):
        return settings.proxy
    try:
        return validate_proxy_url(settings.proxy.text())
    except ValueError as error:
        problems.append(KeyProblem(path, str(error)))
        return None
