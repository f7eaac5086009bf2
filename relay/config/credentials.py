"""Resolves a destination's credentials: its URL (which may be secret), signing keys, headers and tokens."""

import base64
import json
from collections.abc import Iterator
from typing import Any

from relay.config.destinations import PRESET_HEADERS, Auth, Basic, DestinationSettings, HttpxSection, OAuth2
from relay.config.errors import KeyPath, KeyProblem
from relay.config.redactions import collect_redactions
from relay.config.secrets import Secret, find_secrets, secret_text
from relay.config.url import normalize_url
from relay.identity.extras import missing_extra_error
from relay.model import destination as model
from relay.model.endpoints import url_origin
from relay.rules.requests.headers import header_error
from relay.rules.requests.signing import signing_key


def resolve(
    name: str, settings: DestinationSettings, path: KeyPath, problems: list[KeyProblem], *, needs_sdk: bool
) -> dict[str, Any]:
    """Returns the credentials as keyword arguments for `model.Destination`. Appends any errors to `problems`."""
    return _CredentialReader(problems, needs_sdk=needs_sdk).destination(name, settings, path)


class _CredentialReader:
    """Reads a destination's secrets, and records a problem for each unusable secret."""

    def __init__(self, problems: list[KeyProblem], *, needs_sdk: bool) -> None:
        self._needs_sdk = needs_sdk
        self._problems = problems

    def destination(self, name: str, settings: DestinationSettings, path: KeyPath) -> dict[str, Any]:
        url, auth = self._text(settings.url, (*path, "url")), settings.auth
        headers = list(self._headers(settings, (*path, "headers")))
        authenticates = auth is not None or (settings.httpx is not None and settings.httpx.auth is not None)
        if authenticates and not any(name.lower() == "authorization" for name in settings.headers):
            headers.append(("Authorization", ""))
        resolved = {
            "url": url,
            "secrets": tuple(self._signing_keys(name, settings, (*path, "secrets"))),
            "signatures": tuple(self._signatures(settings, (*path, "signatures"))),
            "headers": tuple(headers),
            "auth": None if auth is None else self._auth(auth, url, (*path, "auth")),
            "redactions": collect_redactions(settings),
        }
        if settings.httpx is not None:
            resolved["auth"] = self._httpx(settings.httpx, (*path, "httpx"), insecure_http=settings.insecure_http)
        return resolved

    def _text(self, value: str | Secret, path: KeyPath) -> str:
        """Returns the text of a string or secret. For an unreadable secret, records a problem and returns ""."""
        try:
            return value.text() if isinstance(value, Secret) else value
        except ValueError as error:
            self._problems.append(KeyProblem(path, str(error)))
            return ""

    def _signing_keys(
        self, name: str, settings: DestinationSettings, path: KeyPath
    ) -> Iterator[bytes | model.PrivateKey]:
        for index, secret in enumerate(settings.secrets):
            try:
                yield signing_key(secret.text(), name)
            except ValueError as error:
                text = str(error) if secret.error else f"{secret.origin}: {error}"
                self._problems.append(KeyProblem((*path, index), text))

    def _signatures(self, settings: DestinationSettings, path: KeyPath) -> Iterator[model.Signature]:
        for index, signature in enumerate(settings.signatures):
            key = self._text(signature.secret, (*path, index, "secret")).encode()
            preset_headers = tuple(PRESET_HEADERS.get(signature.preset, {}).items())
            yield model.Signature(
                **signature.model_dump(exclude={"preset", "secret"}), secret=key, default_headers=preset_headers
            )

    def _headers(self, settings: DestinationSettings, path: KeyPath) -> Iterator[tuple[str, str]]:
        for name, value in settings.headers.items():
            yield name, self._check_header(name, self._text(value, (*path, name)), (*path, name))

    def _check_header(self, name: str, value: str, path: KeyPath) -> str:
        if error := header_error(name, value):
            self._problems.append(KeyProblem(path, error))
        return value

    def _auth(self, auth: Auth, url: str, path: KeyPath) -> model.Auth | None:
        if auth.bearer is not None:
            token = self._text(auth.bearer, (*path, "bearer"))
            self._check_header("Authorization", f"Bearer {token}" if token else "", (*path, "bearer"))
            return model.StaticAuth("Bearer", token)
        if auth.basic is not None:
            return self._basic(auth.basic, (*path, "basic"))
        if auth.oauth2 is not None:
            return self._oauth2(auth.oauth2, (*path, "oauth2"))
        identity = _cloud_identity(auth, url)
        if identity is not None and self._needs_sdk and (error := missing_extra_error(identity.cloud)):
            self._problems.append(KeyProblem((*path, identity.cloud), error))
        return identity

    def _httpx(self, section: HttpxSection, path: KeyPath, *, insecure_http: bool) -> model.HttpxAuth:
        for secret_path, secret in find_secrets(section.arguments, (*path, "arguments")):
            self._text(secret, secret_path)
        return model.HttpxAuth(section.auth, json.dumps(section.arguments, default=secret_text), insecure_http)

    def _basic(self, basic: Basic, path: KeyPath) -> model.StaticAuth:
        username = self._text(basic.username, (*path, "username"))
        password = self._text(basic.password, (*path, "password"))
        if ":" in username:
            self._problems.append(
                KeyProblem((*path, "username"), "contains a colon, which is not allowed in an HTTP Basic username")
            )
        return model.StaticAuth("Basic", base64.b64encode(f"{username}:{password}".encode()).decode())

    def _oauth2(self, oauth2: OAuth2, path: KeyPath) -> model.OAuth2:
        keys = dict(oauth2)
        parameters = [
            (name, self._text(value, (*path, "parameters", name))) for name, value in keys.pop("parameters").items()
        ]
        texts: dict[str, Any] = {key: self._text(value, (*path, key)) for key, value in keys.items()}
        return model.OAuth2(**texts, parameters=tuple(parameters))


def _cloud_identity(auth: Auth, url: str) -> model.Identity | None:
    """Returns the cloud identity configured in `auth`, if any. `url` is empty if it is an unreadable secret."""
    if auth.aws is not None:
        return model.AwsIdentity(**auth.aws.model_dump())
    if auth.google is not None:
        return model.GoogleIdentity(auth.google.audience or (url_origin(normalize_url(url)) if url else ""))
    return None if auth.azure is None else model.AzureIdentity(**auth.azure.model_dump())
