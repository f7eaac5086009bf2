"""An OAuth 2.0 provider for the client credentials grant, built on oauthlib and served by a `Receiver`."""

import base64
import json
import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from types import SimpleNamespace
from typing import Any
from urllib.parse import unquote

from aiohttp import web
from oauthlib.oauth2 import BackendApplicationServer, RequestValidator

from tests.support.receiver import Arrival

ID, SECRET = "relay & co", "client+secret/of:the=relay"


class _Clients(RequestValidator):  # type: ignore[misc]
    """An oauthlib validator for `clients` (id to secret), with the methods that this grant type needs."""

    def __init__(self, scope: str, clients: Mapping[str, str]) -> None:
        super().__init__()
        self._scope = scope
        self._clients = clients

    def authenticate_client(self, request: Any, *_: object, **__: object) -> bool:
        """Checks the client credentials in the Authorization header or the request body."""
        kind, _, encoded = request.headers.get("Authorization", "").partition(" ")
        given = [request.client_id, request.client_secret]
        if kind == "Basic":
            given = [unquote(each) for each in base64.b64decode(encoded).decode().split(":")]
        request.client = SimpleNamespace(client_id=given[0])
        return bool(self._clients.get(given[0]) == given[1])

    def validate_grant_type(self, _id: str, grant_type: str, *_: object, **__: object) -> bool:
        """Allows only the client credentials grant."""
        return grant_type == "client_credentials"

    def get_default_scopes(self, *_: object, **__: object) -> list[str]:
        """Returns the scopes for a request that specifies none."""
        return self._scope.split()

    def validate_scopes(self, _id: str, scopes: list[str], *_: object, **__: object) -> bool:
        """Allows only the known scopes."""
        return set(scopes) <= set(self._scope.split())

    def save_bearer_token(self, *_: object, **__: object) -> None:
        """Does nothing, because `OAuthProvider` stores the token."""


@dataclass
class OAuthProvider:
    """Issues tokens that are valid for `expires_in` seconds. `tokens` maps each issued token to its expiry time."""

    expires_in: int = 3600
    clients: dict[str, str] = field(default_factory=lambda: {ID: SECRET})
    tokens: dict[str, float] = field(default_factory=dict)

    async def respond(self, arrival: Arrival) -> web.StreamResponse:
        """Responds to a token request."""
        server = BackendApplicationServer(_Clients("write read", self.clients), token_expires_in=self.expires_in)
        headers, body, status = server.create_token_response("/token", "POST", arrival.body.decode(), arrival.headers)
        response = web.Response(status=status, text=body, headers=headers)
        if status == 200:
            self.tokens[json.loads(body)["access_token"]] = time.monotonic() + self.expires_in
        return response

    async def protect(self, arrival: Arrival) -> web.StreamResponse:
        """Responds to a delivery with 204 if it has a valid bearer token, and with 401 otherwise."""
        kind, _, token = arrival.headers.get("Authorization", "").partition(" ")
        valid = kind == "Bearer" and self.tokens.get(token, 0.0) > time.monotonic()
        return web.Response(status=204 if valid else 401, text=None if valid else f"not valid: {token}")

    def revoke(self) -> None:
        """Invalidates all issued tokens before they expire."""
        self.tokens.clear()
