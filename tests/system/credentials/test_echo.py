"""Credentials that a receiver or proxy echoes back are redacted before the relay stores or shows the response."""

import base64
import json

import pytest
from aiohttp import web

from relay.engine.deliver.outcome import decide_outcome
from relay.http.sender import Sender
from relay.model.delivery import AttemptError, RequestResult, Response
from relay.model.destination import Destination
from relay.operator.trials.ping import ping
from relay.rules.requests.headers import build_headers
from tests.support.config_loading import SECRET as SIGNING_SECRET
from tests.support.config_loading import Load
from tests.support.receiver import Arrival, Connection, raw_receiver
from tests.support.samples import JOB
from tests.system.credentials.oauth_setup import OAuthSetup

BEARER = "auth: {bearer: {env: K}}"
CLIENT = "auth: {oauth2: {token_url: 'https://login.example', client_id: relay, client_secret: {env: K}}}"


def configured(loaded: Load, keys: str, secret: str) -> Destination:
    """Returns a destination with the settings `keys`, in which `{env: K}` resolves to `secret`."""
    text = f"destinations: {{shop: {{url: 'http://127.0.0.1:1/hooks', secrets: [{{env: S}}], {keys}}}}}"
    [destination] = loaded(text, K=secret).resolved_destinations()
    return destination


def stored(result: RequestResult, destination: Destination) -> AttemptError:
    """Returns the error that would be stored in `outbox.attempt`."""
    failure = decide_outcome(JOB, result, destination, duration_s=0, jitter=0, now_epoch_s=0).settlement.failure
    assert failure is not None
    return failure


async def test_proxy_credentials_echoed_by_the_proxy_are_redacted(loaded: Load, sender: Sender) -> None:
    async def proxy(connection: Connection) -> None:
        head, _ = await connection.request()
        [line] = [each for each in head.splitlines() if each.startswith(b"Proxy-Authorization")]
        body = b"%b (%b)" % (line, base64.b64decode(line.split()[-1]))
        await connection.write(b"HTTP/1.1 407 No\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body))

    async with raw_receiver(proxy) as server:
        shop = configured(loaded, "proxy: {env: K}", f"http://relay:p%40ss%3Aword@127.0.0.1:{server.port}")
        result = await sender.send(shop, build_headers(JOB, shop, 0), JOB.body)
    assert stored(result, shop).response == b"Proxy-Authorization: Basic [withheld] (relay:[withheld])"


@pytest.mark.parametrize(
    ("keys", "secret", "repeated"),
    [
        (BEARER, "s3cr3t", "s3cr3t"),
        ("auth: {basic: {username: relay, password: {env: K}}}", "hunter2", "hunter2"),
        ("auth: {basic: {username: a, password: {env: K}}}", "xy", "YTp4eQ=="),
        ("auth: {basic: {username: {env: K}, password: {env: S}}}", "key-as-the-user", "key-as-the-user"),
        ("headers: {X-Key: {env: K}}", "hunter2", "hunter2"),
        ("headers: {X-Key: {env: K}}", "correct horse staple", "correct horse staple"),
        ("headers: {Authorization: {env: K}}", "Token hunter2", "hunter2"),
        ("headers: {Authorization: {env: K}}", "Basic cmVsYXk6aHVudGVyMg==", "hunter2"),
        ("headers: {Authorization: {env: K}}", "Basic not-in-base64", "not-in-base64"),
        ("headers: {Cookie: {env: K}}", "theme=dark; session=value-of-a-cookie; a=b", "value-of-a-cookie"),
        ("proxy: {env: K}", "http://key-as-the-user@proxy.example:3128", "key-as-the-user"),
        ("signatures: [{preset: github, secret: {env: K}}]", "key-of-an-hmac", "key-of-an-hmac"),
        (BEARER, "s3cr3t", SIGNING_SECRET.removeprefix("whsec_")),
        (CLIENT, "secret-of-a-client", "secret-of-a-client"),
    ],
)
def test_each_kind_of_echoed_credential_is_redacted(loaded: Load, keys: str, secret: str, repeated: str) -> None:
    response = Response(401, {}, f"no: {repeated}!".encode())
    assert stored(response, configured(loaded, keys, secret)).response == b"no: [withheld]!"


def test_short_header_value_is_not_redacted(loaded: Load) -> None:
    shop = configured(loaded, "headers: {X-Mode: {env: K}}", "live")
    assert stored(Response(400, {}, b"not delivered"), shop).response == b"not delivered"


def test_redacted_response_is_truncated_to_4096_bytes(loaded: Load) -> None:
    response = stored(Response(401, {}, b"s3cr3t, " * 512), configured(loaded, BEARER, "s3cr3t")).response
    assert response == (b"[withheld], " * 512)[:4096]


@pytest.mark.parametrize(
    ("status", "name", "value", "end"),
    [
        (429, "retry-after", "Bearer S3cr3t", "a date: 'Bearer [withheld]'"),
        (429, "retry-after", "too many requests with the S3cr3t", "a date: 'too many requests with the [wi'"),
        (302, "location", "https://S3cr3t.login.example/", "redirect to host [withheld].login.example not followed"),
    ],
)
def test_credential_echoed_in_a_response_header_is_redacted_from_the_error_detail(
    loaded: Load, status: int, name: str, value: str, end: str
) -> None:
    assert stored(Response(status, {name: value}, b""), configured(loaded, BEARER, "S3cr3t")).detail.endswith(end)


def test_latin_1_response_is_redacted_and_stored_as_utf_8(loaded: Load) -> None:
    response = Response(401, {"content-type": "text/plain; charset=ISO-8859-1"}, "ungültig: S3cr3t".encode("latin-1"))
    assert stored(response, configured(loaded, BEARER, "S3cr3t")).response.decode() == "ungültig: [withheld]"


async def test_access_token_is_redacted_from_the_response_body_and_error_detail(oauth: OAuthSetup) -> None:
    async def repeat(arrival: Arrival) -> web.StreamResponse:
        value = arrival.headers["Authorization"]
        return web.Response(status=302, text=value, headers={"Location": f"https://{value.split()[1]}.example"})

    oauth.receiver.responder = repeat
    failure = stored(await oauth.send(), oauth.destination())
    assert failure.response == b"Bearer [withheld]"
    assert failure.detail == "302 Found, redirect to host [withheld].example not followed"


async def test_successful_ping_redacts_an_echoed_access_token(oauth: OAuthSetup) -> None:
    async def repeat(arrival: Arrival) -> web.StreamResponse:
        return web.json_response({"Authorization": arrival.headers["Authorization"]})

    oauth.receiver.responder = repeat
    pinged = await ping([oauth.destination()], "shop")
    assert (pinged.status, json.loads(pinged.response)) == (200, {"Authorization": "Bearer [withheld]"})
