"""Receivers whose host names resolve to all kinds of addresses.

The network guard resolves these names for the relay, so the machine needs no configuration.
"""

import socket

import pytest

from tests.support.ports import port_of
from tests.support.receiver import OK, Connection, respond_with, serve_sockets
from tests.system.receivers.hostile import Receivers
from tests.system.receivers.hosts import drop_connections, has_ipv6

pytestmark = pytest.mark.linux

needs_ipv6 = pytest.mark.skipif(not has_ipv6(), reason="this machine has no ::1")


async def test_job_is_delivered_once_the_host_name_resolves_again(receivers: Receivers) -> None:
    result = await receivers.deliver(receivers.destination("healing"), respond_with(OK), max_attempts=5)
    assert (result.status, result.failed) == ("done", [("dns", None)] * 2)


@needs_ipv6
async def test_unresponsive_ipv6_address_falls_back_to_ipv4_in_the_same_attempt(
    receivers: Receivers, listeners: dict[str, list[socket.socket]]
) -> None:
    live, dead = listeners["dual"]
    with drop_connections(dead):
        async with serve_sockets(respond_with(OK), live):
            result = await receivers.deliver(receivers.destination("dual"), None)
    assert (result.status, result.attempts, result.failed) == ("done", 1, [])


async def test_egress_public_blocks_a_host_name_with_only_private_addresses(receivers: Receivers) -> None:
    destination = receivers.destination("private")
    result = await receivers.deliver(destination, respond_with(OK))
    assert result.failed == [("egress", None)]
    assert destination.connections == []


async def test_host_name_resolving_to_the_cloud_metadata_address_is_blocked(receivers: Receivers) -> None:
    result = await receivers.deliver(receivers.destination("metadata"), respond_with(OK))
    assert result.failed == [("egress", None)]
    assert "169.254.169.254" in await receivers.detail(result.job)


async def test_host_name_with_blocked_and_allowed_addresses_uses_the_allowed_one(receivers: Receivers) -> None:
    destination = receivers.destination("mixed")
    result = await receivers.deliver(destination, respond_with(OK))
    assert (result.status, result.failed, len(destination.connections)) == ("done", [], 1)


async def test_jobs_are_delivered_to_a_host_name_whose_address_changes(
    receivers: Receivers, listeners: dict[str, list[socket.socket]]
) -> None:
    async with serve_sockets(respond_with(OK), *listeners["moving"]):
        for _ in range(3):
            result = await receivers.deliver(receivers.destination("moving"), None)
            assert (result.status, result.failed) == ("done", [])


@needs_ipv6
async def test_ipv6_address_is_bracketed_in_the_host_header(
    receivers: Receivers, listeners: dict[str, list[socket.socket]]
) -> None:
    heads: list[bytes] = []

    async def handler(connection: Connection) -> None:
        heads.append((await connection.request())[0])
        await connection.write(OK)

    async with serve_sockets(handler, *listeners["literal"]):
        result = await receivers.deliver(receivers.destination("literal"), None)
    assert (result.status, result.failed) == ("done", [])
    assert b"\r\nHost: [::1]:%d\r\n" % port_of(listeners["literal"][0]) in heads[0]


async def test_internationalized_host_name_is_sent_as_punycode(receivers: Receivers) -> None:
    heads: list[bytes] = []

    async def handler(connection: Connection) -> None:
        heads.append((await connection.request())[0])
        await connection.write(OK)

    destination = receivers.destination("umlaut")
    result = await receivers.deliver(destination, handler)
    assert (result.status, result.failed) == ("done", [])
    assert b"\r\nHost: xn--empfnger-3za.test:%d\r\n" % destination.receiver.port in heads[0]
