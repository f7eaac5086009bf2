"""`WakeClient` returns the reason, instead of raising an exception, if no replica accepts a wake request."""

import contextlib

import pytest

from relay.model.multidb import WakeAddress
from relay.multidb.wake_client import WakeClient, WakeFailure
from tests.support.receiver import Connection, Receiver, raw_receiver, respond_with, status


async def wake(url: str) -> WakeFailure | None:
    with contextlib.closing(WakeClient(WakeAddress(url=url, token="the-token-that-only-wakes"))) as client:
        return await client.wake("north")


@pytest.mark.long
async def test_wake_request_to_an_unresponsive_replica_times_out_after_2_s() -> None:
    async with raw_receiver(Connection.until_lost) as replica:
        url = replica.url("")
        assert await wake(url) == WakeFailure(f"{url} did not accept the request within 2 s")


async def test_wake_failure_includes_the_url_if_the_replica_disconnects() -> None:
    async with raw_receiver(respond_with()) as replica:
        found = await wake(replica.url(""))
    assert found is not None
    assert found.reason.startswith(replica.url(""))
    assert not found.is_unknown_database


async def test_firewall_challenge_with_status_202_is_not_a_success() -> None:
    async with Receiver(status(202, x_amzn_waf_action="challenge")) as firewall:
        found = await wake(firewall.url(""))
    assert found is not None
    assert "AWS WAF" in found.reason
