"""The routes of the wake request, on a real server."""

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
def asked() -> list[str]:
    """The names that the routes have passed on."""
    return []


@pytest.fixture
async def client(asked: list[str]) -> AsyncIterator[httpx.AsyncClient]:
    """A client of a server that knows the names "" and north."""

    def record(name: str) -> bool:
        asked.append(name)
        return name in {"", "north"}

    async with (
        server.serve(wake.routes(TOKEN, record), host="127.0.0.1", port=0) as port,
        web.client(web.local_origin(port)) as client,
    ):
        yield client


@pytest.mark.parametrize(("path", "name"), [("/wake", ""), ("/wake/north", "north")])
async def test_the_path_names_the_database(client: httpx.AsyncClient, asked: list[str], path: str, name: str) -> None:
    response = await client.post(path, headers=BEARER)
    assert (response.status_code, response.content, asked) == (202, b"", [name])


async def test_an_unknown_name_is_not_found_and_not_repeated(client: httpx.AsyncClient) -> None:
    response = await client.post("/wake/south", headers=BEARER)
    assert response.status_code == 404
    assert "/wake/NAME" in response.text
    assert "south" not in response.text


@pytest.mark.parametrize(
    "value",
    [None, "", "Bearer", TOKEN, f"Basic {TOKEN}", f"Bearer {TOKEN[:-1]}", f"Bearer {TOKEN}s", "Bearer ä"],
)
async def test_without_the_wake_token_nothing_wakes_and_no_name_is_revealed(
    client: httpx.AsyncClient, asked: list[str], value: str | None
) -> None:
    headers = {} if value is None else {b"Authorization": value.encode()}
    answers = [await client.post(path, headers=headers) for path in ("/wake", "/wake/north", "/wake/south")]
    [(status, challenge, _)] = {(each.status_code, each.headers["www-authenticate"], each.text) for each in answers}
    assert (status, challenge, asked) == (401, "Bearer", [])


async def test_wrong_tokens_do_not_block_the_right_one(client: httpx.AsyncClient) -> None:
    for _ in range(20):
        await client.post("/wake", headers={"Authorization": "Bearer wrong"})
    assert (await client.post("/wake", headers={"Authorization": f"bearer {TOKEN}"})).status_code == 202


async def test_only_post_wakes(client: httpx.AsyncClient, asked: list[str]) -> None:
    assert ((await client.get("/wake", headers=BEARER)).status_code, asked) == (405, [])


async def test_a_wake_request_is_answered_without_its_body(client: httpx.AsyncClient) -> None:
    reader, writer = await asyncio.open_connection("127.0.0.1", client.base_url.port)
    head = f"POST /wake HTTP/1.1\r\nHost: relay\r\nAuthorization: Bearer {TOKEN}\r\nContent-Length: 1000000\r\n\r\n"
    writer.write(head.encode())
    assert await reader.readline() == b"HTTP/1.1 202 Accepted\r\n"
    writer.close()


def test_without_a_token_there_is_no_route() -> None:
    assert wake.routes(None, bool) == []


@pytest.mark.parametrize(("headers", "status", "names"), [({}, 202, [""]), ({"Relay-Wake": "1"}, 503, [])])
async def test_a_stopping_replica_accepts_only_the_requests_of_applications(
    asked: list[str], headers: dict[str, str], status: int, names: list[str]
) -> None:
    routes = wake.routes(TOKEN, lambda name: not asked.append(name), lambda: True)
    async with server.serve(routes, host="127.0.0.1", port=0) as port, web.client(web.local_origin(port)) as client:
        response = await client.post("/wake", headers=BEARER | headers)
    assert (response.status_code, asked) == (status, names)
