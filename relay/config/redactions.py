"""Collects the strings to redact from responses: a destination's credentials, in each form that may be echoed back."""

import base64
import contextlib
import re
from collections.abc import Iterator
from urllib.parse import unquote

from relay.config.destinations import Auth, DestinationSettings
from relay.config.secrets import Secret, find_secrets, secret_text
from relay.rules.outcomes.redact import MIN_CREDENTIAL_LENGTH, MIN_SECRET_LENGTH, url_redactions


def collect_redactions(settings: DestinationSettings) -> tuple[str, ...]:
    """Returns the strings to redact from stored and displayed responses. Unreadable secrets are skipped."""
    redactions = set(url_redactions(secret_text(settings.url)) if isinstance(settings.url, Secret) else [])
    for name, value in settings.headers.items():
        if isinstance(value, Secret):
            redactions.update(_header_redactions(name, secret_text(value)))
    if settings.auth is not None:
        redactions.update(_auth_redactions(settings.auth))
    if settings.httpx is not None:
        redactions.update(secret_text(secret) for _, secret in find_secrets(settings.httpx.arguments))
    if settings.proxy is not None:
        redactions.update(_proxy_redactions(secret_text(settings.proxy)))
    for body in filter(None, (request.body for request in settings.all_requests().values())):
        redactions.update(text for _, secret in body.secrets if len(text := secret_text(secret)) >= MIN_SECRET_LENGTH)
    # Signing secrets are never sent, but the receiver has them, and its debug page may list its settings.
    redactions.update(secret_text(secret).partition("_")[2] for secret in settings.secrets)
    redactions.update(
        key for signature in settings.signatures if len(key := secret_text(signature.secret)) >= MIN_SECRET_LENGTH
    )
    return tuple(sorted(redactions - {""}))


def _header_redactions(name: str, value: str) -> Iterator[str]:
    scheme, _, rest = value.partition(" ")
    if name.lower() == "authorization" and rest:
        yield rest
        if scheme.lower() == "basic":
            with contextlib.suppress(ValueError):
                user, _, password = base64.b64decode(rest).decode().partition(":")
                yield from _basic_auth_redactions(user, password)
    elif len(value) >= MIN_SECRET_LENGTH:
        yield value
    # Also redact the individual parts, because a receiver may echo a single cookie or parameter.
    yield from (word for word in re.split(r'[\s;,="]', value) if len(word) >= MIN_CREDENTIAL_LENGTH)


def _auth_redactions(auth: Auth) -> Iterator[str]:
    if auth.bearer is not None:
        yield secret_text(auth.bearer)
    if auth.basic is not None:
        user = secret_text(auth.basic.username)
        yield from _basic_auth_redactions(user, secret_text(auth.basic.password))
        # Some services expect an API key as the username, and ignore the password.
        if isinstance(auth.basic.username, Secret) and len(user) >= MIN_CREDENTIAL_LENGTH:
            yield user
    if auth.oauth2 is not None:
        yield secret_text(auth.oauth2.client_secret)


def _proxy_redactions(url: str) -> Iterator[str]:
    if userinfo := url.partition("://")[2].rpartition("@")[0]:
        user, _, password = userinfo.partition(":")
        yield from _basic_auth_redactions(unquote(user), unquote(password))


def _basic_auth_redactions(user: str, password: str) -> Iterator[str]:
    """Yields the password (or the username if the password is empty), and the base64-encoded HTTP Basic credentials."""
    yield password or user
    yield base64.b64encode(f"{user}:{password}".encode()).decode()
