"""The httpx transport that sends requests through the relay's connection pool."""

import asyncio
import gzip
import ssl
from collections.abc import AsyncIterator

import httpx
import pytest
import trustme
from aiohttp import web

from relay.http.sender import Sender
from relay.model.destination import Destination
from tests.support.receiver import Arrival, Receiver, keep_responding, raw_receiver

SHOP = Destination("shop", "https://shop.invalid/secret-path", deadline_s=60, connect_timeout_s=60)


def client(sender: Sender, destination: Destination = SHOP) -> httpx.AsyncClient:
    """Returns a standard httpx client that uses the relay's transport."""
    return httpx.AsyncClient(transport=sender.client_transport(destination))


async def test_httpx_transport_handles_get_put_post_streamed_bodies_and_gzip(
    sender: Sender, receiver: Receiver
) -> None:
    async def respond(arrival: Arrival) -> web.StreamResponse:
        headers = {"Content-Encoding": "gzip", "X-Seen": arrival.headers["X-Own"]}
        return web.Response(status=201, body=gzip.compress(arrival.body * 5_000), headers=headers)

    receiver.responder = respond
    async with client(sender) as ours:
        for method in ("GET", "PUT", "POST"):
            response = await ours.request(method, receiver.url("/a?b=c"), headers={"X-Own": method}, content=b"ab")
            assert (response.status_code, response.headers["x-seen"], response.content) == (201, method, b"ab" * 5_000)

    async def chunks() -> AsyncIterator[bytes]:
        yield b"a"
        yield b"b"

    async with client(sender) as ours:
        assert (await ours.post(receiver.url(), headers={"X-Own": "1"}, content=chunks())).content == b"ab" * 5_000
    assert receiver.arrivals[0].path == "/a"


@pytest.mark.parametrize(
    ("settings", "error", "text"),
    [
        ({"egress": "public"}, httpx.ConnectError, "127.0.0.1 is outside the destination's egress policy (public)"),
        ({"deadline_s": 0.05}, httpx.TimeoutException, "timed out after 0.05 s while "),
    ],
)
async def test_httpx_transport_enforces_the_egress_policy_and_deadline(
    sender: Sender, receiver: Receiver, settings: dict[str, object], error: type[Exception], text: str
) -> None:
    async def never(_: Arrival) -> web.StreamResponse:
        await asyncio.Event().wait()
        return web.Response()

    receiver.responder = never
    destination = Destination("shop", "https://shop.invalid/", **settings)  # type: ignore[arg-type]
    async with client(sender, destination) as ours:
        with pytest.raises(error) as caught:
            await ours.get(receiver.url("/secret-path"))
    assert text in str(caught.value)
    assert "secret-path" not in str(caught.value)


async def test_httpx_transport_rejects_header_injection_and_head_requests(sender: Sender, receiver: Receiver) -> None:
    async with client(sender) as ours:
        with pytest.raises(httpx.LocalProtocolError):
            await ours.get(receiver.url(), headers={"X-Own": "a\r\nX-Injected: 1"})
        with pytest.raises(httpx.LocalProtocolError):
            await ours.head(receiver.url())
    assert receiver.arrivals == []


async def test_httpx_transport_rejects_an_untrusted_certificate(sender: Sender) -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    trustme.CA().issue_cert("localhost").configure_cert(context)
    async with raw_receiver(keep_responding, tls=context) as server, client(sender) as ours:
        with pytest.raises(httpx.ConnectError, match="not trusted"):
            await ours.get(f"https://localhost:{server.port}/")


@pytest.mark.parametrize(("method", "value"), [("HEAD", "a"), ("GET", "a\r\nX-Added: b")])
async def test_head_request_or_header_with_a_line_break_is_not_sent(
    sender: Sender, receiver: Receiver, method: str, value: str
) -> None:
    async with client(sender) as ours:
        with pytest.raises(httpx.LocalProtocolError):
            await ours.request(method, receiver.url(), headers={"X-Own": value})
    assert receiver.arrivals == []
