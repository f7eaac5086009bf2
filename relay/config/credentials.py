"""Reads what proves to a receiver who sends: its secret URL, signing keys, headers and tokens."""

import base64
from collections.abc import Iterator
from typing import Any

from relay.config.destinations import PRESET_HEADERS, Auth, DestinationSettings
from relay.config.errors import KeyPath, KeyProblem
from relay.config.secrets import Secret
from relay.config.withheld import withheld
from relay.model import destination as model
from relay.rules.request import header_fault
from relay.rules.signing import signing_key


def resolve(name: str, settings: DestinationSettings, path: KeyPath, problems: list[KeyProblem]) -> dict[str, Any]:
    """Return a destination's credentials, by the fields of its plain value; adds a problem for each unusable one."""
    return _Reader(problems).destination(name, settings, path)


class _Reader:
    """Reads secrets, and collects the problems of those that are unusable."""

    def __init__(self, problems: list[KeyProblem]) -> None:
        self._problems = problems

    def destination(self, name: str, settings: DestinationSettings, path: KeyPath) -> dict[str, Any]:
        url, auth = self._text(settings.url, (*path, "url")), settings.auth
        headers = list(self._headers(settings, (*path, "headers")))
        if auth is not None:
            headers.append(("Authorization", self._authorization(auth, (*path, "auth"))))
        return {
            "url": url,
            "secrets": tuple(self._keys(name, settings, (*path, "secrets"))),
            "signatures": tuple(self._signatures(settings, (*path, "signatures"))),
            "headers": tuple(headers),
            "oauth2": self._oauth2(auth, (*path, "auth", "oauth2")),
            "withheld": withheld(settings),
        }

    def _text(self, value: str | Secret, path: KeyPath) -> str:
        """Return a value as text, empty if it is a secret that cannot be read."""
        try:
            return value.text() if isinstance(value, Secret) else value
        except ValueError as error:
            self._problems.append(KeyProblem(path, str(error)))
            return ""

    def _keys(self, name: str, settings: DestinationSettings, path: KeyPath) -> Iterator[bytes | model.PrivateKey]:
        for index, secret in enumerate(settings.secrets):
            try:
                yield signing_key(secret.text(), name)
            except ValueError as error:
                text = str(error) if secret.fault else f"{secret.origin}: {error}"
                self._problems.append(KeyProblem((*path, index), text))

    def _signatures(self, settings: DestinationSettings, path: KeyPath) -> Iterator[model.Signature]:
        for index, each in enumerate(settings.signatures):
            key = self._text(each.secret, (*path, index, "secret")).encode()
            added = tuple(PRESET_HEADERS.get(each.preset, {}).items())
            yield model.Signature(**each.model_dump(exclude={"preset", "secret"}), secret=key, default_headers=added)

    def _headers(self, settings: DestinationSettings, path: KeyPath) -> Iterator[tuple[str, str]]:
        for name, value in settings.headers.items():
            yield name, self._header(name, self._text(value, (*path, name)), (*path, name))

    def _header(self, name: str, value: str, path: KeyPath) -> str:
        if fault := header_fault(name, value):
            self._problems.append(KeyProblem(path, fault))
        return value

    def _authorization(self, auth: Auth, path: KeyPath) -> str:
        """Return the value of the header, empty for OAuth 2.0."""
        if auth.bearer is not None:
            token = self._text(auth.bearer, (*path, "bearer"))
            return self._header("Authorization", f"Bearer {token}" if token else "", (*path, "bearer"))
        if auth.basic is not None:
            at = (*path, "basic")
            username = self._text(auth.basic.username, (*at, "username"))
            password = self._text(auth.basic.password, (*at, "password"))
            if ":" in username:
                self._problems.append(
                    KeyProblem((*at, "username"), "contains a colon, which ends the user in HTTP Basic")
                )
            return "Basic " + base64.b64encode(f"{username}:{password}".encode()).decode()
        return ""

    def _oauth2(self, auth: Auth | None, path: KeyPath) -> model.OAuth2 | None:
        if auth is None or auth.oauth2 is None:
            return None
        keys = dict(auth.oauth2)
        parameters = [
            (name, self._text(value, (*path, "parameters", name))) for name, value in keys.pop("parameters").items()
        ]
        texts: dict[str, Any] = {key: self._text(value, (*path, key)) for key, value in keys.items()}
        return model.OAuth2(**texts, parameters=tuple(parameters))
