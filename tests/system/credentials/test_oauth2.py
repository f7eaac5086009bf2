"""The OAuth 2.0 client credentials flow, tested against an oauthlib server."""

import asyncio
import re
import ssl
import time
from dataclasses import replace
from pathlib import Path
from urllib.parse import parse_qs

import pytest
import trustme
from aiohttp import web

from relay.errors import ExpiredError, UnsentError
from relay.model.delivery import ErrorClass, RequestError
from relay.model.destination import Tls
from relay.rules.access import token_renewal
from tests.support.engine.standalone import expiring
from tests.support.oauth_provider import ID, SECRET
from tests.support.receiver import Arrival, Connection, raw_receiver, status
from tests.support.waiting import eventually
from tests.system.credentials.oauth_setup import DELIVERED, HEADERS, OAuthSetup, outcome

# Matches a timeout of either the waiting delivery or the token request, which may have started earlier. On a busy
# machine, the timeout can occur in any phase of the request.
HUNG = re.compile(r"no response before the deadline|timed out after [\d.]+ s while ")


def refused(arrivals: list[Arrival]) -> int:
    """Counts the requests for which the receiver returned 401."""
    return sum(arrival.status == 401 for arrival in arrivals)


@pytest.mark.parametrize("auth_style", ["header", "body"])
async def test_delivery_carries_a_bearer_token_fetched_from_the_provider(oauth: OAuthSetup, auth_style: str) -> None:
    oauth.oauth2 = {"auth_style": auth_style, "scope": "read write", "audience": "https://shop.example"}
    assert outcome(await oauth.send()) == DELIVERED
    [fetch], [delivery] = oauth.identity.arrivals, oauth.receiver.arrivals
    form = parse_qs(fetch.body.decode())
    assert (form["scope"], form["audience"]) == (["read write"], ["https://shop.example"])
    assert ("Authorization" in fetch.headers, "client_secret" in form) == (auth_style == "header", auth_style == "body")
    assert [delivery.headers["Authorization"]] == [f"Bearer {token}" for token in oauth.provider.tokens]


async def test_concurrent_deliveries_share_one_token_request(oauth: OAuthSetup) -> None:
    assert {outcome(each) for each in await asyncio.gather(*(oauth.send() for _ in range(200)))} == {DELIVERED}
    assert len(oauth.identity.arrivals) == 1
    # After the revocation, all 200 deliveries get a 401 concurrently.
    oauth.provider.revoke()
    assert {outcome(each) for each in await asyncio.gather(*(oauth.send() for _ in range(200)))} == {DELIVERED}
    assert len(oauth.identity.arrivals) == 2


async def test_no_request_begins_with_an_expired_token(oauth: OAuthSetup) -> None:
    oauth.provider.expires_in, oauth.receiver.responder = 1, status(DELIVERED)
    while len(oauth.identity.arrivals) < 3:
        began_s = time.monotonic()
        assert outcome(await oauth.send()) == DELIVERED
        token = oauth.receiver.arrivals[-1].headers["Authorization"].removeprefix("Bearer ")
        assert began_s < oauth.provider.tokens[token]


@pytest.mark.timed
async def test_token_is_renewed_before_it_expires(oauth: OAuthSetup) -> None:
    oauth.provider.expires_in = 1
    while len(oauth.identity.arrivals) < 3:
        assert outcome(await oauth.send()) == DELIVERED
    assert refused(oauth.receiver.arrivals) == 0


async def test_slow_renewal_of_a_valid_token_does_not_block_deliveries(
    oauth: OAuthSetup, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(token_renewal, "RENEWAL_FRACTION", 0.0)
    assert outcome(await oauth.send()) == DELIVERED
    never = asyncio.Event()

    async def hang(arrival: Arrival) -> web.StreamResponse:
        await never.wait()
        return await oauth.provider.respond(arrival)

    oauth.identity.responder = hang
    for _ in range(3):
        assert outcome(await oauth.send()) == DELIVERED
    await oauth.identity.wait_arrived(2)
    never.set()
    assert len(oauth.identity.arrivals) == 2


async def test_failed_token_renewal_is_not_retried_immediately(
    oauth: OAuthSetup, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(token_renewal, "RENEWAL_FRACTION", 0.0)
    monkeypatch.setattr(token_renewal, "MIN_BACKOFF_S", token_renewal.MAX_BACKOFF_S)
    assert outcome(await oauth.send()) == DELIVERED
    oauth.identity.responder = status(503)
    await oauth.send()
    await oauth.identity.wait_for(2)
    for _ in range(5):
        assert outcome(await oauth.send()) == DELIVERED
    assert len(oauth.identity.arrivals) == 2


async def test_401_renews_the_token_and_resends_the_request_in_the_same_attempt(oauth: OAuthSetup) -> None:
    await oauth.send()
    oauth.provider.revoke()
    assert outcome(await oauth.send()) == DELIVERED
    arrivals = oauth.receiver.arrivals
    assert [(each.status, each.headers["Relay-Attempt"]) for each in arrivals] == [(204, "1"), (401, "1"), (204, "1")]


async def test_persistent_401_causes_only_one_token_renewal_and_one_resend(oauth: OAuthSetup) -> None:
    oauth.receiver.responder = status(401)
    assert outcome(await oauth.send()) == 401
    assert (len(oauth.receiver.arrivals), len(oauth.identity.arrivals)) == (2, 2)
    # Later deliveries do not fetch new tokens, which would be rejected too.
    assert [outcome(await oauth.send()) for _ in range(3)] == [401] * 3
    assert (len(oauth.receiver.arrivals), len(oauth.identity.arrivals)) == (5, 2)


async def test_token_renewals_back_off_while_the_receiver_keeps_returning_401(
    oauth: OAuthSetup, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(token_renewal, "REJECTION_COOLDOWN_S", 1e-6)
    oauth.receiver.responder = status(401)
    assert {outcome(await oauth.send()) for _ in range(50)} == {401}
    # After 32 doublings, the cooldown is 1 hour.
    assert len(oauth.identity.arrivals) <= 33


@pytest.mark.parametrize("number", [429, 503])
async def test_token_provider_gets_no_request_during_its_retry_after_delay(oauth: OAuthSetup, number: int) -> None:
    oauth.identity.responder = status(number, Retry_After="600")
    found = {outcome(await oauth.send()) for _ in range(3)}
    assert (found, len(oauth.identity.arrivals)) == ({f"status {number}; it is asked again after 600 s"}, 1)


async def test_token_is_requested_again_after_the_providers_retry_after_delay(oauth: OAuthSetup) -> None:
    oauth.identity.responder = status(429, Retry_After="0.01")
    await oauth.send()
    oauth.identity.responder = oauth.provider.respond

    async def is_delivered() -> bool:
        return outcome(await oauth.send()) == DELIVERED

    await eventually(is_delivered)
    assert len(oauth.identity.arrivals) == 2


async def test_retry_after_delay_from_a_token_provider_is_capped_at_one_hour(oauth: OAuthSetup) -> None:
    oauth.identity.responder = status(429, Retry_After="Fri, 01 Jan 2100 00:00:00 GMT")
    assert outcome(await oauth.send()) == "status 429; it is asked again after 3600 s"


async def test_provider_error_is_reported_if_token_renewal_after_a_401_fails(oauth: OAuthSetup) -> None:
    await oauth.send()
    oauth.provider.revoke()
    oauth.identity.responder = status(503)
    assert outcome(await oauth.send()) == "status 503"


async def test_wrong_client_secret_is_reported_as_invalid_client(oauth: OAuthSetup) -> None:
    oauth.oauth2 = {"client_secret": "wrong-secret-of-a-client"}
    assert outcome(await oauth.send()) == "401 invalid_client"
    assert oauth.receiver.arrivals == []


async def test_unreachable_token_provider_is_reported_without_the_url_path(oauth: OAuthSetup) -> None:
    oauth.oauth2 = {"token_url": "http://127.0.0.1:1/secret-path"}
    assert outcome(await oauth.send()) == "cannot connect to 127.0.0.1:1: Connection refused"


async def test_next_delivery_retries_a_failed_token_request(oauth: OAuthSetup) -> None:
    async def flap(arrival: Arrival) -> web.StreamResponse:
        if len(oauth.identity.arrivals) % 2:
            return web.Response(status=502, text=SECRET)
        return await oauth.provider.respond(arrival)

    oauth.identity.responder = flap
    found = []
    for _ in range(4):
        found.append(outcome(await oauth.send()))
        oauth.provider.revoke()
    assert found == ["status 502", DELIVERED, "status 502", DELIVERED]


async def test_delivery_times_out_if_token_fetch_plus_request_exceed_the_deadline(oauth: OAuthSetup) -> None:
    async def late_token(arrival: Arrival) -> web.StreamResponse:
        await asyncio.sleep(0.3)
        return await oauth.provider.respond(arrival)

    async def late_response(_: Arrival) -> web.StreamResponse:
        await asyncio.sleep(0.9)
        return web.Response()

    oauth.identity.responder, oauth.receiver.responder = late_token, late_response
    result = await oauth.send(deadline_s=1)
    assert isinstance(result, RequestError)
    assert HUNG.search(result.detail)
    assert result.error_class is ErrorClass.DEADLINE or not oauth.receiver.arrivals


@pytest.mark.timed
async def test_token_fetch_and_delivery_share_one_deadline(oauth: OAuthSetup) -> None:
    never = asyncio.Event()

    async def late(arrival: Arrival) -> web.StreamResponse:
        await asyncio.sleep(0.3)
        return await oauth.provider.respond(arrival)

    async def hang(_: Arrival) -> web.StreamResponse:
        await never.wait()
        return web.Response()

    oauth.identity.responder, oauth.receiver.responder = late, hang
    result = await oauth.send(deadline_s=0.8)
    ended_s = time.monotonic()
    never.set()
    assert result == RequestError(ErrorClass.DEADLINE, "timed out after 0.8 s while waiting for the response")
    # The receiver gets only the part of the deadline that remains after the token fetch.
    assert ended_s - oauth.receiver.arrivals[0].started < 0.75


async def test_token_renewal_after_a_401_respects_the_deadline(oauth: OAuthSetup) -> None:
    await oauth.send()
    never = asyncio.Event()

    async def hang(_: Arrival) -> web.StreamResponse:
        await never.wait()
        return web.Response()

    oauth.provider.revoke()
    oauth.identity.responder = hang
    result = await oauth.send(deadline_s=0.3)
    never.set()
    assert isinstance(result, RequestError)
    assert HUNG.search(result.detail)
    # On a busy machine, the deadline may come before the 401.
    assert result.error_class is ErrorClass.TOKEN or len(oauth.identity.arrivals) == 1


async def test_hung_token_provider_fails_deliveries_with_a_timeout(oauth: OAuthSetup) -> None:
    never = asyncio.Event()

    async def hang(_: Arrival) -> web.StreamResponse:
        await never.wait()
        return web.Response()

    oauth.identity.responder = hang
    found = {outcome(await oauth.send(deadline_s=0.3)) for _ in range(2)}
    never.set()
    assert all(HUNG.match(str(each)) for each in found), found


async def test_job_that_expires_during_the_token_fetch_is_not_sent(oauth: OAuthSetup) -> None:
    expires_s = time.monotonic() + 0.05

    async def late(arrival: Arrival) -> web.StreamResponse:
        await asyncio.sleep(expires_s + 0.01 - time.monotonic())
        return await oauth.provider.respond(arrival)

    oauth.identity.responder = late
    with pytest.raises(ExpiredError):
        await oauth.sender.send(oauth.destination(), HEADERS, b"{}", expiring(expires_s))
    assert (len(oauth.identity.arrivals), oauth.receiver.arrivals) == (1, [])


async def test_shutdown_aborts_a_delivery_that_is_waiting_for_a_token(oauth: OAuthSetup) -> None:
    stopped = asyncio.Event()

    async def late(arrival: Arrival) -> web.StreamResponse:
        await stopped.wait()
        return await oauth.provider.respond(arrival)

    oauth.identity.responder = late
    request = asyncio.create_task(oauth.send(deadline_s=600.0, connect_timeout_s=600.0))
    await oauth.identity.wait_arrived(1)
    oauth.sender.authenticators.stop()
    with pytest.raises(UnsentError):
        await request
    stopped.set()
    assert oauth.receiver.arrivals == []


async def test_receiver_disconnect_does_not_trigger_a_token_renewal(oauth: OAuthSetup) -> None:
    async def hang_up(connection: Connection) -> None:
        await connection.request()

    async with raw_receiver(hang_up) as rude:
        result = await oauth.sender.send(replace(oauth.destination(), url=rude.url()), HEADERS, b"{}")
    assert isinstance(result, RequestError)
    assert result.error_class is ErrorClass.READ
    assert outcome(await oauth.send()) == DELIVERED
    assert len(oauth.identity.arrivals) == 1


async def test_canceling_one_delivery_does_not_cancel_the_shared_token_fetch(oauth: OAuthSetup) -> None:
    first, second = (asyncio.create_task(oauth.send()) for _ in range(2))
    await oauth.identity.wait_arrived(1)
    first.cancel()
    assert outcome(await second) == DELIVERED
    assert len(oauth.identity.arrivals) == 1


@pytest.mark.parametrize(
    ("number", "body", "why"),
    [
        (200, "<html>", "the response has no bearer token"),
        (200, "[]", "the response has no bearer token"),
        (200, '{"access_token": 5}', "the response has no bearer token"),
        (200, '{"access_token": "a\\r\\nX-Injected: 1"}', "the response has no bearer token"),
        (200, '{"access_token": "abc", "token_type": "mac"}', "the response has no bearer token"),
        (400, '{"error": "invalid_scope"}', "400 invalid_scope"),
        (400, '{"error": "invalid_resource"}', "400 invalid_resource"),
        (400, '{"error": "invalid_dpop_proof"}', "400 invalid_dpop_proof; turn off DPoP for this client"),
        (400, '{"error": "client_secret_of_the_relay"}', "status 400"),
        (400, '{"error": ["invalid_scope"]}', "status 400"),
        (302, "", "status 302"),
    ],
)
async def test_invalid_or_error_token_response_fails_the_delivery_with_a_reason(
    oauth: OAuthSetup, number: int, body: str, why: str
) -> None:
    async def respond(_: Arrival) -> web.StreamResponse:
        return web.Response(status=number, text=body, headers={"Location": "https://elsewhere.example/"})

    oauth.identity.responder = respond
    assert outcome(await oauth.send()) == why
    assert oauth.receiver.arrivals == []


@pytest.mark.parametrize("lifetime", ["", ', "expires_in": "3600"', ', "expires_in": null', ', "expires_in": -1'])
async def test_6000_character_token_is_used_with_a_missing_or_unusual_expires_in(
    oauth: OAuthSetup, lifetime: str
) -> None:
    async def respond(_: Arrival) -> web.StreamResponse:
        return web.Response(text=f'{{"access_token": "{"x" * 6_000}"{lifetime}}}')

    oauth.identity.responder = respond
    oauth.receiver.responder = status(204)
    assert outcome(await oauth.send()) == DELIVERED
    assert oauth.receiver.arrivals[0].headers["Authorization"] == f"Bearer {'x' * 6_000}"


async def test_egress_policy_applies_to_the_token_provider(oauth: OAuthSetup) -> None:
    found = outcome(await oauth.send(egress=("192.0.2.0/24",)))
    assert str(found).endswith("is outside the destination's egress policy (192.0.2.0/24)")
    assert oauth.identity.arrivals == []


async def test_token_request_uses_the_destinations_proxy_and_ca_file(oauth: OAuthSetup, tmp_path: Path) -> None:
    ca, context = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    ca.cert_pem.write_to_path(str(tmp_path / "ca.pem"))
    ca.issue_cert("login.invalid").configure_cert(context)
    heads: list[bytes] = []

    async def proxy(connection: Connection) -> None:
        heads.append(await connection.head())
        if heads[-1].startswith(b"CONNECT"):
            await connection.write(b"HTTP/1.1 200 OK\r\n\r\n")
            await connection.writer.start_tls(context)
            heads.append((await connection.request())[0])
            body = b'{"access_token": "abc"}'
            await connection.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body))
        else:
            await connection.write(b"HTTP/1.1 204 No Content\r\n\r\n")

    oauth.oauth2 = {"token_url": "https://login.invalid/token"}
    async with raw_receiver(proxy) as server:
        url = f"http://127.0.0.1:{server.port}"
        assert outcome(await oauth.send(proxy=url, tls=Tls(ca_file=str(tmp_path / "ca.pem")))) == DELIVERED
    assert heads[0].startswith(b"CONNECT login.invalid:443 ")
    assert heads[1].startswith(b"POST /token HTTP/1.1\r\nHost: login.invalid\r\n")
    assert b"\r\nAuthorization: Bearer abc\r\n" in heads[2]


async def test_reload_keeps_the_token_if_the_oauth2_settings_are_unchanged(oauth: OAuthSetup) -> None:
    await oauth.send()
    oauth.sender.configure([oauth.destination(max_in_flight=3)])
    await oauth.send(max_in_flight=3)
    assert len(oauth.identity.arrivals) == 1
    oauth.sender.configure([])
    await oauth.send()
    assert len(oauth.identity.arrivals) == 2


def test_destination_repr_omits_the_client_secret(oauth: OAuthSetup) -> None:
    assert SECRET not in repr(oauth.destination())
    assert ID in repr(oauth.destination())
