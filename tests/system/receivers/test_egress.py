"""The sender never connects to an address that the egress policy blocks, as verified by listening sockets.

These tests use only the sender. The tests in test_dns.py use a whole relay.
"""

import asyncio
import socket
from collections.abc import AsyncIterator, Iterator
from itertools import cycle
from typing import Any

import pytest

from relay.http.sender import Sender
from relay.model.delivery import ErrorClass, RequestError, Response
from relay.model.destination import Destination
from tests.support.ports import listen_on_same_port, port_of
from tests.support.receiver import HEADERS, Connection, keep_responding, serve_sockets
from tests.support.waiting import eventually
from tests.system.receivers.host_notations import (
    ALWAYS_BLOCKED,
    LOOPBACK,
    LOOPBACK_V4,
    LOOPBACK_V6,
    NOT_AN_ADDRESS,
    UNSPECIFIED,
    UNSPECIFIED_6,
)
from tests.system.receivers.hosts import has_ipv6

pytestmark = pytest.mark.linux


class Listening:
    """Listeners on one port of several loopback addresses. `accepted` lists the local address of each connection."""

    def __init__(self, port: int) -> None:
        self.port = port
        self.accepted: list[str] = []

    async def serve(self, connection: Connection) -> None:
        self.accepted.append(connection.writer.get_extra_info("sockname")[0])
        await keep_responding(connection)

    def destination(self, host: str, egress: str | tuple[str, ...]) -> Destination:
        url = f"http://{host}:{self.port}/"
        return Destination("receiver", url, egress=egress, deadline_s=60.0, connect_timeout_s=30.0)


@pytest.fixture(scope="module")
async def shared() -> AsyncIterator[Listening]:
    """Listeners on the same port of 127.0.0.1, 127.0.0.2 and, if available, ::1."""
    sockets = listen_on_same_port("127.0.0.1", "127.0.0.2", *(["::1"] if has_ipv6() else []))
    built = Listening(port_of(sockets[0]))
    async with serve_sockets(built.serve, *sockets):
        yield built
    for each in sockets:
        each.close()


@pytest.fixture
def listening(shared: Listening) -> Listening:
    """The listeners, without connections from earlier tests."""
    shared.accepted.clear()
    return shared


@pytest.fixture(scope="module")
async def sender() -> AsyncIterator[Sender]:
    """One sender for all tests that never connect."""
    async with Sender() as sender:
        yield sender


async def refused(sender: Sender, listening: Listening, host: str, egress: str | tuple[str, ...]) -> RequestError:
    """Sends to `host`, and checks that there was no connection."""
    result = await sender.send(listening.destination(host, egress), HEADERS, b"{}")
    assert isinstance(result, RequestError), result
    assert listening.accepted == []
    return result


@pytest.mark.parametrize("host", [*LOOPBACK_V4[:-1], *UNSPECIFIED, *LOOPBACK_V6, *UNSPECIFIED_6[1:]])
async def test_operating_system_resolves_the_notation_to_loopback(listening: Listening, host: str) -> None:
    """This is a control: without it, the egress tests could pass merely because a notation reaches nothing."""
    if ":" in host and not has_ipv6():
        pytest.skip("this machine has no ::1")
    await asyncio.to_thread(lambda: socket.create_connection((host, listening.port), 5).close())
    await eventually(lambda: listening.accepted, every_s=0)


@pytest.mark.parametrize("egress", ["public", ("10.0.0.0/8", "2000::/3"), ("127.0.0.3/32",)], ids=str)
@pytest.mark.parametrize("host", LOOPBACK)
async def test_egress_policy_blocks_loopback_in_every_notation(
    sender: Sender, listening: Listening, host: str, egress: str | tuple[str, ...]
) -> None:
    fault = await refused(sender, listening, host, egress)
    assert fault.error_class in {ErrorClass.EGRESS, ErrorClass.DNS}


@pytest.mark.parametrize("egress", ["any", "public", ("0.0.0.0/0", "::/0")], ids=str)
@pytest.mark.parametrize("host", ALWAYS_BLOCKED)
async def test_every_egress_policy_blocks_unspecified_link_local_and_multicast_addresses(
    sender: Sender, listening: Listening, host: str, egress: str | tuple[str, ...]
) -> None:
    assert (await refused(sender, listening, host, egress)).error_class is ErrorClass.EGRESS


@pytest.mark.parametrize("host", NOT_AN_ADDRESS)
async def test_invalid_address_fails_with_an_egress_or_dns_error(
    sender: Sender, listening: Listening, host: str
) -> None:
    assert (await refused(sender, listening, host, "any")).error_class in {ErrorClass.EGRESS, ErrorClass.DNS}


class Resolver:
    """Replaces the operating system's resolver for `victim.test`, and cycles through preset results."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.calls = 0
        self._results: Iterator[list[str]] = iter(())
        self._original = socket.getaddrinfo
        monkeypatch.setattr(socket, "getaddrinfo", self._resolve)

    def resolve_to(self, *addresses: list[str]) -> None:
        """Makes successive lookups cycle through these results."""
        self._results = cycle(addresses)

    def _resolve(self, host: Any, *arguments: Any, **options: Any) -> Any:
        if host not in (b"victim.test", "victim.test"):
            return self._original(host, *arguments, **options)
        self.calls += 1
        addresses = next(self._results)
        return [entry for each in addresses for entry in self._original(each, *arguments, **options)]


@pytest.fixture
def resolver(monkeypatch: pytest.MonkeyPatch) -> Resolver:
    """A fake resolver for `victim.test`."""
    return Resolver(monkeypatch)


@pytest.mark.parametrize(
    "addresses",
    [
        ["127.0.0.1", "127.0.0.2"],
        ["127.0.0.2", "127.0.0.1"],
        ["169.254.169.254", "::ffff:127.0.0.1", "127.0.0.2"],
        ["0.0.0.0", "127.0.0.1", "127.0.0.2", "::ffff:127.0.0.1"],
    ],
    ids=", ".join,
)
async def test_sender_connects_only_to_the_allowed_address_of_a_host_name(
    listening: Listening, resolver: Resolver, addresses: list[str]
) -> None:
    resolver.resolve_to(addresses)
    async with Sender() as sender:
        destination = listening.destination("victim.test", ("127.0.0.2/32",))
        assert isinstance(await sender.send(destination, HEADERS, b"{}"), Response)
    assert listening.accepted == ["127.0.0.2"]


async def test_host_name_without_an_allowed_address_is_blocked(
    sender: Sender, listening: Listening, resolver: Resolver
) -> None:
    resolver.resolve_to(["127.0.0.1", "127.0.0.2", "::ffff:127.0.0.1", "0.0.0.0", "10.0.0.1"])
    assert (await refused(sender, listening, "victim.test", "public")).error_class is ErrorClass.EGRESS


@pytest.mark.parametrize("first", ["127.0.0.1", "127.0.0.2"])
async def test_dns_rebinding_does_not_reach_a_blocked_address(
    listening: Listening, resolver: Resolver, first: str
) -> None:
    """Each new connection looks the name up once, and uses the address that was checked."""
    resolver.resolve_to([first], ["127.0.0.2" if first == "127.0.0.1" else "127.0.0.1"])
    destination = listening.destination("victim.test", ("127.0.0.2/32",))
    kinds = []
    for connection in range(1, 7):
        async with Sender() as sender:
            results = [await sender.send(destination, HEADERS, b"{}") for _ in range(2)]
        assert resolver.calls == connection
        kinds.append({type(result) for result in results})
    assert kinds == ([{Response}, {RequestError}] * 3 if first == "127.0.0.2" else [{RequestError}, {Response}] * 3)
    assert listening.accepted == ["127.0.0.2"] * 3
