"""DNS lookups are shared and do not block each other, and connections fall back to an address that responds."""

import asyncio
import gc
import socket
import threading

import pytest

from relay.http.connections import dial, resolver
from relay.http.sender import Sender
from relay.model.delivery import ErrorClass, RequestError, Response
from relay.model.destination import Destination
from tests.support.ports import listen_on_same_port, port_of
from tests.support.receiver import HEADERS, Connection, Handler, keep_responding, raw_receiver, serve_sockets
from tests.support.waiting import eventually
from tests.unit.http.resolver import FakeResolver, send


async def test_concurrent_connections_share_one_dns_lookup(sender: Sender, names: FakeResolver) -> None:
    async with raw_receiver(keep_responding) as receiver:
        results = await asyncio.gather(*(send(sender, receiver, "shared.test") for _ in range(20)))
    assert all(isinstance(result, Response) for result in results)
    assert names.asked == ["shared.test"]


async def test_failed_dns_lookup_is_not_cached(sender: Sender, names: FakeResolver) -> None:
    names.records["recovering.test"] = []
    async with raw_receiver(keep_responding) as receiver:
        results = await asyncio.gather(*(send(sender, receiver, "recovering.test") for _ in range(5)))
        for result in results:
            assert result == RequestError(
                ErrorClass.DNS, "recovering.test does not resolve: Temporary failure in name resolution"
            )
        names.records["recovering.test"] = ["127.0.0.1"]
        assert isinstance(await send(sender, receiver, "recovering.test"), Response)
    assert names.asked == ["recovering.test"] * 2


async def test_hung_dns_lookups_block_neither_other_lookups_nor_process_exit(
    sender: Sender, names: FakeResolver
) -> None:
    async with raw_receiver(keep_responding) as receiver:
        hanging = [
            asyncio.create_task(send(sender, receiver, f"hangs.{n}.test", deadline_s=60.0, connect_timeout_s=60.0))
            for n in range(100)
        ]
        await eventually(lambda: len(names.asked) >= 100, every_s=0)
        assert isinstance(await send(sender, receiver, "good.test"), Response)
        looking = [thread for thread in threading.enumerate() if thread.name == "dns"]
        assert len(looking) >= 100
        assert all(thread.daemon for thread in looking)
        names.released.set()
        assert all(isinstance(result, Response) for result in await asyncio.gather(*hanging))


async def test_hung_dns_lookup_fails_at_the_connect_timeout(sender: Sender, names: FakeResolver) -> None:
    async with raw_receiver(keep_responding) as receiver:
        result = await send(sender, receiver, "hangs.0.test", connect_timeout_s=0.1)
    assert result == RequestError(ErrorClass.CONNECT, "timed out after 0.1 s while connecting (DNS, TCP, TLS)")
    assert names.asked == ["hangs.0.test"]


async def test_dns_lookup_that_fails_after_the_timeout_logs_no_asyncio_error(
    sender: Sender, names: FakeResolver, caplog: pytest.LogCaptureFixture
) -> None:
    names.records["hangs.0.test"] = []
    async with raw_receiver(keep_responding) as receiver:
        await send(sender, receiver, "hangs.0.test", connect_timeout_s=0.1)
        names.released.set()
        await eventually(lambda: not sender._resolver._running, every_s=0)
        await asyncio.sleep(0)
    gc.collect()
    assert [record.message for record in caplog.records if record.name == "asyncio"] == []


async def test_hung_dns_lookup_fails_at_a_deadline_shorter_than_the_connect_timeout(
    sender: Sender, names: FakeResolver
) -> None:
    async with raw_receiver(keep_responding) as receiver:
        result = await send(sender, receiver, "hangs.0.test", deadline_s=0.1)
    assert result == RequestError(ErrorClass.DEADLINE, "timed out after 0.1 s while connecting")
    assert names.asked == ["hangs.0.test"]


@pytest.mark.parametrize("addresses", [["127.0.0.3", "127.0.0.1"], ["127.0.0.1", "127.0.0.3"], ["::1", "127.0.0.1"]])
@pytest.mark.linux
async def test_next_address_is_tried_if_a_connection_is_refused(
    sender: Sender, names: FakeResolver, addresses: list[str]
) -> None:
    names.records["two.test"] = addresses
    async with raw_receiver(keep_responding) as receiver:
        assert isinstance(await send(sender, receiver, "two.test"), Response)
    assert len(receiver.connections) == 1


@pytest.mark.linux
async def test_connection_refused_by_all_addresses_is_a_connect_error(sender: Sender, names: FakeResolver) -> None:
    names.records["dead.test"] = ["127.0.0.3", "127.0.0.4", "127.0.0.5"]
    async with raw_receiver(keep_responding) as receiver:
        result = await send(sender, receiver, "dead.test")
    assert result == RequestError(
        ErrorClass.CONNECT, f"cannot connect to dead.test:{receiver.port}: Connection refused"
    )


@pytest.mark.linux
async def test_fourth_address_is_reached_within_the_connect_timeout_if_three_hang(
    sender: Sender, names: FakeResolver
) -> None:
    async with raw_receiver(keep_responding) as receiver:
        silent = [socket.create_server((f"127.0.0.{n}", receiver.port), backlog=0) for n in (6, 7, 8)]
        clients = [socket.create_connection(each.getsockname()) for each in silent]
        names.records["slow.test"] = ["127.0.0.6", "127.0.0.7", "127.0.0.8", "127.0.0.1"]
        assert isinstance(await send(sender, receiver, "slow.test"), Response)
        assert len(receiver.connections) == 1
        for each in (*clients, *silent):
            each.close()


def recording_handler(seen: set[str]) -> Handler:
    """Returns a handler that responds to every request and adds the connection's local address to `seen`."""

    async def handler(connection: Connection) -> None:
        seen.add(connection.writer.get_extra_info("sockname")[0])
        await keep_responding(connection)

    return handler


@pytest.mark.linux
async def test_dns_change_takes_effect_under_steady_load(
    sender: Sender, names: FakeResolver, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(resolver, "CACHE_TTL_S", 0.0)
    seen: set[str] = set()
    listeners = listen_on_same_port("127.0.0.1", "127.0.0.2")
    destination = Destination(
        "moved", f"http://moved.test:{port_of(listeners[0])}/", deadline_s=60.0, connection_max_age_s=0.05
    )
    async with serve_sockets(recording_handler(seen), *listeners):
        assert isinstance(await sender.send(destination, HEADERS, b"{}"), Response)
        assert seen == {"127.0.0.1"}
        names.records["moved.test"] = ["127.0.0.2"]
        while "127.0.0.2" not in seen:
            assert isinstance(await sender.send(destination, HEADERS, b"{}"), Response)
    for listener in listeners:
        listener.close()


@pytest.mark.linux
async def test_connections_are_spread_over_all_addresses_of_a_host(sender: Sender, names: FakeResolver) -> None:
    seen: set[str] = set()
    addresses = ["127.0.0.1", "127.0.0.2", "127.0.0.3"]
    names.records["spread.test"] = addresses
    listeners = listen_on_same_port(*addresses)
    destination = Destination("spread", f"http://spread.test:{port_of(listeners[0])}/", deadline_s=60.0)
    async with serve_sockets(recording_handler(seen), *listeners):
        # The chance that 60 random choices miss one of the three addresses is about 1 in 10 billion.
        await asyncio.gather(*(sender.send(destination, HEADERS, b"{}") for _ in range(60)))
    for listener in listeners:
        listener.close()
    assert seen == set(addresses)


@pytest.mark.parametrize(
    ("addresses", "families"),
    [
        (["2001:db8::1", "2001:db8::2", "2001:db8::3", "192.0.2.1", "192.0.2.2"], [6, 4, 6, 4, 6]),
        (["192.0.2.1", "2001:db8::1"], [4, 6]),
    ],
)
async def test_connection_attempts_alternate_ip_versions_starting_with_the_first_address(
    monkeypatch: pytest.MonkeyPatch, addresses: list[str], families: list[int]
) -> None:
    tried: list[int] = []

    def refuse(family: int, **_options: int) -> None:
        tried.append({socket.AF_INET6: 6, socket.AF_INET: 4}[socket.AddressFamily(family)])
        raise ConnectionRefusedError

    monkeypatch.setattr(socket, "socket", refuse)
    with pytest.raises(ConnectionRefusedError):
        await dial._connect(addresses, 443)
    assert tried == families
