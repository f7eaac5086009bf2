"""Compatibility with identity providers that deviate from RFC 6749."""

import base64
import json
from urllib.parse import parse_qs

import pytest
from aiohttp import web

from relay.http.sender import Sender
from relay.rules.access import token_renewal
from tests.support.config_loading import Load, LoadErrors
from tests.support.oauth_provider import ID, SECRET
from tests.support.receiver import Arrival, Receiver, status
from tests.system.credentials.oauth_setup import DELIVERED, HEADERS, OAuthSetup, outcome

CONFIGURATION = """
destinations:
  shop:
    url: {url}
    signed: false
    auth:
      oauth2: {{token_url: '{url}', client_id: relay, client_secret: {{env: S}}, {keys}}}
"""


def respond_with_body(oauth: OAuthSetup, body: str, number: int = 200, headers: dict[str, str] | None = None) -> None:
    """Makes the provider return this response, and makes the receiver accept any token."""

    async def respond(_: Arrival) -> web.StreamResponse:
        return web.Response(status=number, text=body, headers=headers)

    oauth.identity.responder, oauth.receiver.responder = respond, status(DELIVERED)


def expire_with(oauth: OAuthSetup, number: int, **fields: object) -> None:
    """Makes the provider issue numbered tokens, and makes the receiver reject token 1 with the status `number`."""

    async def respond(_: Arrival) -> web.StreamResponse:
        return web.json_response({"access_token": str(len(oauth.identity.arrivals)), **fields})

    async def protect(arrival: Arrival) -> web.StreamResponse:
        return web.Response(status=number if arrival.headers["Authorization"] == "Bearer 1" else DELIVERED)

    oauth.identity.responder, oauth.receiver.responder = respond, protect


@pytest.mark.parametrize(
    ("number", "body"),
    [
        (201, '{"access_token": "abc", "token_type": "Bearer"}'),
        (200, '{"access_token": "abc", "token_type": "BearerToken", "expires_in": "3599"}'),  # Apigee
        (200, '{"access_token": "abc", "token_type": "Application Access Token"}'),  # eBay
        (200, '{"access_token": "abc", "token_type": null}'),
        (200, '\ufeff{"access_token": "abc"}'),
        (200, "access_token=abc&token_type=bearer&expires_in=3600\n"),
        *((200, f'{{"access_token": "abc", "expires_in": {text}}}') for text in ("0", "-1", "NaN", "9" * 400)),
    ],
    ids=lambda value: str(value)[:70],
)
async def test_nonstandard_token_response_is_accepted_and_cached(oauth: OAuthSetup, number: int, body: str) -> None:
    respond_with_body(oauth, body, number)
    assert [outcome(await oauth.send()) for _ in range(2)] == [DELIVERED] * 2
    assert [each.headers["Authorization"] for each in oauth.receiver.arrivals] == ["Bearer abc"] * 2
    assert len(oauth.identity.arrivals) == 1


async def test_token_response_with_a_non_ascii_header_is_accepted(oauth: OAuthSetup) -> None:
    respond_with_body(oauth, '{"access_token": "abc"}', headers={"X-Region": "Zürich"})
    assert outcome(await oauth.send()) == DELIVERED


@pytest.mark.parametrize(
    ("number", "body", "why"),
    [
        (200, '{"error": "invalid_client"}', "200 invalid_client"),
        (400, "error=invalid_scope", "400 invalid_scope"),
        (200, '{"access_token": "abc", "token_type": "DPoP"}', "the response has no bearer token"),
        (200, "[" * 50_000, "the response has no bearer token"),
    ],
    ids=lambda value: str(value)[:70],
)
async def test_response_without_a_usable_token_fails_the_delivery_with_a_reason(
    oauth: OAuthSetup, number: int, body: str, why: str
) -> None:
    respond_with_body(oauth, body, number)
    assert outcome(await oauth.send()) == why


@pytest.mark.parametrize("fields", [{}, {"expires_in": 0}, {"expires_in": 3_600_000}], ids=json.dumps)
async def test_403_renews_a_token_with_a_missing_or_implausible_lifetime(
    oauth: OAuthSetup, fields: dict[str, int]
) -> None:
    expire_with(oauth, 403, **fields)
    assert outcome(await oauth.send()) == DELIVERED
    assert [each.status for each in oauth.receiver.arrivals] == [403, DELIVERED]


async def test_403_does_not_renew_a_token_within_its_lifetime(oauth: OAuthSetup) -> None:
    expire_with(oauth, 403, expires_in=3600)
    assert outcome(await oauth.send()) == 403
    assert len(oauth.identity.arrivals) == 1


async def test_persistent_403_causes_only_one_token_renewal(oauth: OAuthSetup) -> None:
    expire_with(oauth, 403)
    oauth.receiver.responder = status(403)
    assert [outcome(await oauth.send()) for _ in range(4)] == [403] * 4
    assert (len(oauth.receiver.arrivals), len(oauth.identity.arrivals)) == (5, 2)


async def test_token_without_a_lifetime_is_renewed_after_the_default_interval(
    oauth: OAuthSetup, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(token_renewal, "DEFAULT_RENEWAL_S", 0.0)
    expire_with(oauth, 400)
    assert outcome(await oauth.send()) == 400
    assert DELIVERED in [outcome(await oauth.send()) for _ in range(20)]


async def test_header_unencoded_auth_style_does_not_url_encode_the_client_secret(oauth: OAuthSetup) -> None:
    oauth.oauth2 = {"auth_style": "header_unencoded"}
    await oauth.send()
    [fetch] = oauth.identity.arrivals
    assert base64.b64decode(fetch.headers["Authorization"].removeprefix("Basic ")).decode() == f"{ID}:{SECRET}"


async def test_token_request_includes_the_resource_and_custom_parameters(
    loaded: Load, sender: Sender, receiver: Receiver
) -> None:
    keys = "resource: 'https://shop.example/a?b=c', parameters: {grant_type: account_credentials, account: {env: A}}"
    [shop] = loaded(CONFIGURATION.format(url=receiver.url(), keys=keys), A="a&b").resolved_destinations()
    await sender.send(shop, HEADERS, b"{}")
    assert parse_qs(receiver.arrivals[0].body.decode()) == {
        "grant_type": ["account_credentials"],
        "resource": ["https://shop.example/a?b=c"],
        "account": ["a&b"],
    }
    assert "a&b" not in repr(shop)


def test_client_secret_is_rejected_in_oauth2_parameters(refused: LoadErrors) -> None:
    [line] = refused(CONFIGURATION.format(url="https://shop.example", keys="parameters: {client_secret: hunter2}"))
    assert "set auth_style to body" in line
    assert "hunter2" not in line
