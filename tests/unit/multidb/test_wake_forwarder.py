"""`WakeForwarder` sends wake requests in the background. The tests use a real HTTP server."""

import asyncio

import pytest

from relay.config import load
from relay.multidb.wake_client import MAX_CONCURRENT_WAKES
from relay.multidb.wake_forwarder import WakeForwarder
from tests.support.receiver import Receiver, raw_receiver, status

TOKEN = "the-token-that-only-wakes"


@pytest.fixture(autouse=True)
def _long_deadline(monkeypatch: pytest.MonkeyPatch) -> None:
    """Extends the wake request deadline, so that no request times out on a slow machine."""
    monkeypatch.setattr("relay.multidb.wake_client._DEADLINE_S", 60.0)


def forwarder_to(url: str) -> WakeForwarder:
    variables = {"RELAY_DATABASE_DSN": "dbname=unused", "RELAY_WEB_WAKE_TOKEN": TOKEN, "RELAY_WEB_WAKE_URL": url}
    return WakeForwarder(load(environ=variables))


def warnings(caplog: pytest.LogCaptureFixture) -> list[str]:
    return [each.fields["why"] for each in caplog.records if each.msg == "wake_failed"]


async def silent(_arrival):
    await asyncio.Event().wait()


async def test_forwarder_without_a_wake_url_starts_no_task() -> None:
    handover, before = forwarder_to(""), asyncio.all_tasks()
    handover.forward("north")
    assert asyncio.all_tasks() == before
    await handover.close()


async def test_wakes_for_the_same_database_are_coalesced_until_the_request_starts() -> None:
    async with Receiver(status(202)) as replica:
        handover = forwarder_to(replica.url(""))
        for name in ("north", "", "north"):
            handover.forward(name)
        await replica.wait_arrived(2)
        handover.forward("north")
        await replica.wait_for(3)
        await handover.close()
    assert sorted(each.path for each in replica.arrivals) == ["/wake", "/wake/north", "/wake/north"]
    assert {each.headers["Authorization"] for each in replica.arrivals} == {f"Bearer {TOKEN}"}


async def test_wake_request_rejected_with_503_is_retried_on_a_new_connection() -> None:
    accepted = asyncio.Event()

    async def balance(connection):
        while await connection.request():
            if connection.number == 3:
                accepted.set()
            await connection.write(b"HTTP/1.1 %d X\r\nContent-Length: 0\r\n\r\n" % (202 if accepted.is_set() else 503))

    async with raw_receiver(balance) as balancer, asyncio.timeout(30):
        handover = forwarder_to(balancer.url(""))
        handover.forward("north")
        await accepted.wait()
        await handover.close()


async def test_close_cancels_unanswered_wake_requests_and_logs_their_count(caplog: pytest.LogCaptureFixture) -> None:
    async with Receiver(silent) as replica:
        handover = forwarder_to(replica.url(""))
        for number in range(100):
            handover.forward(f"db{number}")
        await handover.close()
    assert len(replica.arrivals) <= MAX_CONCURRENT_WAKES
    assert warnings(caplog) == [
        "the process is shutting down and has cancelled the wake requests for 100 of its databases"
    ]


async def test_repeated_wake_failures_are_logged_as_one_warning(caplog: pytest.LogCaptureFixture) -> None:
    async with Receiver(status(401)) as replica:
        handover = forwarder_to(replica.url(""))
        for number in range(2 * MAX_CONCURRENT_WAKES):
            handover.forward(f"db{number}")
        await replica.wait_for(2 * MAX_CONCURRENT_WAKES)
        await handover.close()
    assert warnings(caplog) == [f"{replica.url('')} returned 401: the replica uses a different web.wake_token"]
