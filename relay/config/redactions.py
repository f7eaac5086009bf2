"""Lists a destination's credentials in the pieces in which a receiver or a proxy may repeat them."""

import base64
import contextlib
import re
from collections.abc import Iterator
from urllib.parse import unquote

from relay.config.destinations import Auth, DestinationSettings
from relay.config.secrets import Secret, find_secrets, secret_text
from relay.rules.outcomes.redact import MIN_CREDENTIAL_LENGTH, MIN_SECRET_LENGTH, url_redactions


def collect_redactions(settings: DestinationSettings) -> tuple[str, ...]:
    """Return what no stored or shown response may contain. A secret that cannot be read adds nothing."""
    found = set(url_redactions(secret_text(settings.url)) if isinstance(settings.url, Secret) else [])
    for name, value in settings.headers.items():
        if isinstance(value, Secret):
            found.update(_header(name, secret_text(value)))
    if settings.auth is not None:
        found.update(_auth(settings.auth))
    if settings.httpx is not None:
        found.update(secret_text(secret) for _, secret in find_secrets(settings.httpx.arguments))
    if settings.proxy is not None:
        found.update(_proxy(secret_text(settings.proxy)))
    for body in filter(None, (each.body for each in settings.all_requests().values())):
        found.update(text for _, secret in body.secrets if len(text := secret_text(secret)) >= MIN_SECRET_LENGTH)
    # Signing secrets are never sent, but the receiver has them, and its debug page may list its settings.
    found.update(secret_text(each).partition("_")[2] for each in settings.secrets)
    found.update(key for each in settings.signatures if len(key := secret_text(each.secret)) >= MIN_SECRET_LENGTH)
    return tuple(sorted(found - {""}))


def _header(name: str, value: str) -> Iterator[str]:
    scheme, _, rest = value.partition(" ")
    if name.lower() == "authorization" and rest:
        yield rest
        if scheme.lower() == "basic":
            with contextlib.suppress(ValueError):
                user, _, password = base64.b64decode(rest).decode().partition(":")
                yield from _basic(user, password)
    elif len(value) >= MIN_SECRET_LENGTH:
        yield value
    # A receiver may repeat one cookie, or one parameter.
    yield from (word for word in re.split(r'[\s;,="]', value) if len(word) >= MIN_CREDENTIAL_LENGTH)


def _auth(auth: Auth) -> Iterator[str]:
    if auth.bearer is not None:
        yield secret_text(auth.bearer)
    if auth.basic is not None:
        user = secret_text(auth.basic.username)
        yield from _basic(user, secret_text(auth.basic.password))
        # Some services take an API key as the user, and any password.
        if isinstance(auth.basic.username, Secret) and len(user) >= MIN_CREDENTIAL_LENGTH:
            yield user
    if auth.oauth2 is not None:
        yield secret_text(auth.oauth2.client_secret)


def _proxy(url: str) -> Iterator[str]:
    if userinfo := url.partition("://")[2].rpartition("@")[0]:
        user, _, password = userinfo.partition(":")
        yield from _basic(unquote(user), unquote(password))


def _basic(user: str, password: str) -> Iterator[str]:
    """Yield the password, or the user if it stands for one, and both as HTTP Basic writes them."""
    yield password or user
    yield base64.b64encode(f"{user}:{password}".encode()).decode()
