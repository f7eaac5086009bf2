"""Lists a destination's credentials in the pieces in which a receiver or a proxy may repeat them."""

import base64
import contextlib
import re
from collections.abc import Iterator
from urllib.parse import unquote

from relay.config.destinations import Auth, DestinationSettings
from relay.config.secrets import Secret, secrets_in, text_of
from relay.rules.outcomes.redact import CREDENTIAL_LENGTH, SHORTEST_VALUE, url_parts


def withheld(settings: DestinationSettings) -> tuple[str, ...]:
    """Return what no stored or shown response may contain. A secret that cannot be read adds nothing."""
    found = set(url_parts(text_of(settings.url)) if isinstance(settings.url, Secret) else [])
    for name, value in settings.headers.items():
        if isinstance(value, Secret):
            found.update(_header(name, text_of(value)))
    if settings.auth is not None:
        found.update(_auth(settings.auth))
    if settings.httpx is not None:
        found.update(text_of(secret) for _, secret in secrets_in(settings.httpx.arguments))
    if settings.proxy is not None:
        found.update(_proxy(text_of(settings.proxy)))
    for body in filter(None, (each.body for each in settings.all_requests().values())):
        found.update(text for _, secret in body.secrets if len(text := text_of(secret)) >= SHORTEST_VALUE)
    # Signing secrets are never sent, but the receiver has them, and its debug page may list its settings.
    found.update(text_of(each).partition("_")[2] for each in settings.secrets)
    found.update(key for each in settings.signatures if len(key := text_of(each.secret)) >= SHORTEST_VALUE)
    return tuple(sorted(found - {""}))


def _header(name: str, value: str) -> Iterator[str]:
    scheme, _, rest = value.partition(" ")
    if name.lower() == "authorization" and rest:
        yield rest
        if scheme.lower() == "basic":
            with contextlib.suppress(ValueError):
                user, _, password = base64.b64decode(rest).decode().partition(":")
                yield from _basic(user, password)
    elif len(value) >= SHORTEST_VALUE:
        yield value
    # A receiver may repeat one cookie, or one parameter.
    yield from (word for word in re.split(r'[\s;,="]', value) if len(word) >= CREDENTIAL_LENGTH)


def _auth(auth: Auth) -> Iterator[str]:
    if auth.bearer is not None:
        yield text_of(auth.bearer)
    if auth.basic is not None:
        user = text_of(auth.basic.username)
        yield from _basic(user, text_of(auth.basic.password))
        # Some services take an API key as the user, and any password.
        if isinstance(auth.basic.username, Secret) and len(user) >= CREDENTIAL_LENGTH:
            yield user
    if auth.oauth2 is not None:
        yield text_of(auth.oauth2.client_secret)


def _proxy(url: str) -> Iterator[str]:
    if userinfo := url.partition("://")[2].rpartition("@")[0]:
        user, _, password = userinfo.partition(":")
        yield from _basic(unquote(user), unquote(password))


def _basic(user: str, password: str) -> Iterator[str]:
    """Yield the password, or the user if it stands for one, and both as HTTP Basic writes them."""
    yield password or user
    yield base64.b64encode(f"{user}:{password}".encode()).decode()
