"""Receivers that do not accept the connection, or do not respond."""

import pytest

from tests.support.receiver import OK, Connection, keep_responding
from tests.system.receivers.hostile import Receivers, never

pytestmark = pytest.mark.linux


async def test_receiver_that_never_responds_times_out_and_delays_no_other_destination(receivers: Receivers) -> None:
    async def handler(connection: Connection) -> None:
        await connection.request()
        await connection.until_lost()

    destination = receivers.destination(kind="impatient")
    result = await receivers.deliver(destination, handler)
    assert result.failed == [("deadline", None)]
    assert await receivers.delays_nobody(receivers.destination(), handler)
    for connection in destination.connections:
        await connection.lost.wait()


async def test_receiver_that_never_reads_times_out_and_delays_no_other_destination(receivers: Receivers) -> None:
    async def handler(connection: Connection) -> None:
        connection.writer.transport.pause_reading()  # type: ignore[attr-defined]
        await never()

    result = await receivers.deliver(
        receivers.destination(kind="impatient"), handler, body=bytes(2**20), content_type="image/x-raw"
    )
    assert result.failed == [("deadline", None)]
    assert await receivers.delays_nobody(
        receivers.destination(), handler, body=bytes(2**20), content_type="image/x-raw"
    )


async def test_max_in_flight_limits_concurrent_connections(receivers: Receivers) -> None:
    opened: set[int] = set()
    most = 0

    async def handler(connection: Connection) -> None:
        nonlocal most
        opened.add(connection.number)
        most = max(most, len(opened))
        try:
            await keep_responding(connection)
        finally:
            opened.discard(connection.number)

    destination = receivers.destination("two")
    destination.handler = handler
    for job in await receivers.job(destination, count=50):
        assert (await receivers.result(job)).failed == []
    assert most <= 2


async def test_receiver_that_resets_excess_connections_still_gets_every_job(receivers: Receivers) -> None:
    opened: set[int] = set()
    refused = 0

    async def handler(connection: Connection) -> None:
        nonlocal refused
        if len(opened) >= 2:
            refused += 1
            connection.reset()
            return
        opened.add(connection.number)
        try:
            await connection.request()
            await connection.write(OK)
        finally:
            opened.discard(connection.number)

    destination = receivers.destination()
    destination.handler = handler
    for job in await receivers.job(destination, count=20, max_attempts=1000):
        result = await receivers.result(job)
        assert result.status == "done"
        assert {kind for kind, _ in result.failed} <= {"connect", "read", "write"}
    assert refused > 0


async def test_firewalled_port_is_a_connect_error_and_delays_no_other_destination(receivers: Receivers) -> None:
    [job] = await receivers.job(receivers.destination("filtered-impatient"))
    result = await receivers.result(job)
    assert result.failed == [("connect", None)]
    assert await receivers.delays_nobody(receivers.destination("filtered"), None)


async def test_smtp_banner_sent_before_the_request_is_a_protocol_or_read_error(receivers: Receivers) -> None:
    async def handler(connection: Connection) -> None:
        await connection.write(b"220 mail.example ESMTP\r\n")
        await connection.until_lost()

    result = await receivers.deliver(receivers.destination(), handler)
    assert result.failed in ([("protocol", None)], [("read", None)])
