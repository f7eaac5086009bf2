"""A wake request that no replica accepts returns the reason, and raises nothing."""

import contextlib

import pytest

from relay.model.multidb import WakeAddress
from relay.multidb.wake_client import WakeClient, WakeFailure
from tests.support.receiver import Connection, Receiver, raw_receiver, respond_with, status


async def wake(url: str) -> WakeFailure | None:
    with contextlib.closing(WakeClient(WakeAddress(url=url, token="the-token-that-only-wakes"))) as client:
        return await client.wake("north")


@pytest.mark.long
async def test_a_silent_address_is_given_up() -> None:
    async with raw_receiver(Connection.until_lost) as replica:
        url = replica.url("")
        assert await wake(url) == WakeFailure(f"{url} did not accept the request within 2 s")


async def test_an_address_that_hangs_up_is_named() -> None:
    async with raw_receiver(respond_with()) as replica:
        found = await wake(replica.url(""))
    assert found is not None
    assert found.reason.startswith(replica.url(""))
    assert not found.is_unknown_database


async def test_a_firewall_challenge_with_status_202_is_not_a_success() -> None:
    async with Receiver(status(202, x_amzn_waf_action="challenge")) as firewall:
        found = await wake(firewall.url(""))
    assert found is not None
    assert "AWS WAF" in found.reason
