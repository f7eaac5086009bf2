"""The HTTP routes for wake requests, tested on a real server."""

import asyncio
from collections.abc import AsyncIterator

import httpx
import pytest

from relay.web import server
from relay.web.multidb import wake
from tests.support.web import server as web

TOKEN = "the-token-that-only-wakes"
BEARER = {"Authorization": f"Bearer {TOKEN}"}


@pytest.fixture
def woken_names() -> list[str]:
    """The database names that the routes have passed to the wake callback."""
    return []


@pytest.fixture
async def client(woken_names: list[str]) -> AsyncIterator[httpx.AsyncClient]:
    """A client for a server that serves the databases "" and "north"."""

    def record(name: str) -> bool:
        woken_names.append(name)
        return name in {"", "north"}

    async with (
        server.serve(wake.routes(TOKEN, record), host="127.0.0.1", port=0) as port,
        web.client(web.local_origin(port)) as client,
    ):
        yield client


@pytest.mark.parametrize(("path", "name"), [("/wake", ""), ("/wake/north", "north")])
async def test_wake_request_wakes_the_database_given_in_the_path(
    client: httpx.AsyncClient, woken_names: list[str], path: str, name: str
) -> None:
    response = await client.post(path, headers=BEARER)
    assert (response.status_code, response.content, woken_names) == (202, b"", [name])


async def test_unknown_database_returns_404_without_echoing_its_name(client: httpx.AsyncClient) -> None:
    response = await client.post("/wake/south", headers=BEARER)
    assert response.status_code == 404
    assert "/wake/NAME" in response.text
    assert "south" not in response.text


@pytest.mark.parametrize(
    "value",
    [None, "", "Bearer", TOKEN, f"Basic {TOKEN}", f"Bearer {TOKEN[:-1]}", f"Bearer {TOKEN}s", "Bearer ä"],
)
async def test_invalid_wake_token_returns_401_without_revealing_which_databases_exist(
    client: httpx.AsyncClient, woken_names: list[str], value: str | None
) -> None:
    headers = {} if value is None else {b"Authorization": value.encode()}
    responses = [await client.post(path, headers=headers) for path in ("/wake", "/wake/north", "/wake/south")]
    [(status, challenge, _)] = {(each.status_code, each.headers["www-authenticate"], each.text) for each in responses}
    assert (status, challenge, woken_names) == (401, "Bearer", [])


async def test_repeated_wrong_tokens_do_not_lock_out_the_correct_token(client: httpx.AsyncClient) -> None:
    for _ in range(20):
        await client.post("/wake", headers={"Authorization": "Bearer wrong"})
    assert (await client.post("/wake", headers={"Authorization": f"bearer {TOKEN}"})).status_code == 202


async def test_get_request_returns_405_and_wakes_no_database(client: httpx.AsyncClient, woken_names: list[str]) -> None:
    assert ((await client.get("/wake", headers=BEARER)).status_code, woken_names) == (405, [])


async def test_wake_request_gets_a_response_before_its_body_is_read(client: httpx.AsyncClient) -> None:
    reader, writer = await asyncio.open_connection("127.0.0.1", client.base_url.port)
    head = f"POST /wake HTTP/1.1\r\nHost: relay\r\nAuthorization: Bearer {TOKEN}\r\nContent-Length: 1000000\r\n\r\n"
    writer.write(head.encode())
    assert await reader.readline() == b"HTTP/1.1 202 Accepted\r\n"
    writer.close()


def test_wake_routes_are_disabled_without_a_token() -> None:
    assert wake.routes(None, bool) == []


@pytest.mark.parametrize(("headers", "status", "names"), [({}, 202, [""]), ({"Relay-Wake": "1"}, 503, [])])
async def test_stopping_replica_accepts_wakes_from_applications_but_not_from_other_relays(
    woken_names: list[str], headers: dict[str, str], status: int, names: list[str]
) -> None:
    routes = wake.routes(TOKEN, lambda name: not woken_names.append(name), lambda: True)
    async with server.serve(routes, host="127.0.0.1", port=0) as port, web.client(web.local_origin(port)) as client:
        response = await client.post("/wake", headers=BEARER | headers)
    assert (response.status_code, woken_names) == (status, names)
