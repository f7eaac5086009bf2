"""The egress policy is applied to the address that the socket connects to."""

import pytest

from relay.http.sender import Sender
from relay.model.delivery import ErrorClass, RequestError, Response
from tests.support.receiver import HEADERS, keep_responding, raw_receiver


@pytest.mark.parametrize(
    "host", ["127.0.0.1", "localhost", "2130706433", "127.1", "0x7f.0.0.1", "[::ffff:127.0.0.1]", "[::1]"]
)
async def test_forbidden_address_is_never_connected_to_in_any_notation(sender: Sender, host: str) -> None:
    async with raw_receiver(keep_responding) as receiver:
        destination = receiver.destination(url=f"http://{host}:{receiver.port}/", egress="public")
        result = await sender.send(destination, HEADERS, b"{}")
    assert isinstance(result, RequestError)
    assert result.error_class is ErrorClass.EGRESS
    assert receiver.connections == []


async def test_egress_error_includes_the_host_address_and_policy(sender: Sender) -> None:
    async with raw_receiver(keep_responding) as receiver:
        url = f"http://localhost:{receiver.port}/"
        destination = receiver.destination(url=url, egress=("10.0.0.0/8",))
        result = await sender.send(destination, HEADERS, b"{}")
    assert isinstance(result, RequestError)
    assert "localhost" in result.detail
    assert "127.0.0.1" in result.detail
    assert "10.0.0.0/8" in result.detail


async def test_cloud_metadata_address_is_rejected_even_with_egress_any(sender: Sender) -> None:
    async with raw_receiver(keep_responding) as receiver:
        destination = receiver.destination(url="http://169.254.169.254/latest/", egress="any")
        result = await sender.send(destination, HEADERS, b"{}")
    assert isinstance(result, RequestError)
    assert result.error_class is ErrorClass.EGRESS


async def test_address_in_an_allowed_network_is_reachable(sender: Sender) -> None:
    async with raw_receiver(keep_responding) as receiver:
        url = f"http://localhost:{receiver.port}/"
        destination = receiver.destination(url=url, egress=("127.0.0.0/8",))
        assert isinstance(await sender.send(destination, HEADERS, b"{}"), Response)
