"""Wake requests that are sent in the background, to a real server."""

import asyncio

import pytest

from relay.config import load
from relay.multidb.wake_client import MAX_CONCURRENT_WAKES
from relay.multidb.wake_forwarder import WakeForwarder
from tests.support.receiver import Receiver, raw_receiver, status

TOKEN = "the-token-that-only-wakes"


@pytest.fixture(autouse=True)
def _patient(monkeypatch: pytest.MonkeyPatch) -> None:
    """No request times out because the machine is slow."""
    monkeypatch.setattr("relay.multidb.wake_client._DEADLINE_S", 60.0)


def handover_to(url: str) -> WakeForwarder:
    variables = {"RELAY_DATABASE_DSN": "dbname=unused", "RELAY_WEB_WAKE_TOKEN": TOKEN, "RELAY_WEB_WAKE_URL": url}
    return WakeForwarder(load(environ=variables))


def warnings(caplog: pytest.LogCaptureFixture) -> list[str]:
    return [each.fields["why"] for each in caplog.records if each.msg == "wake_failed"]


async def silent(_arrival):
    await asyncio.Event().wait()


async def test_without_an_address_nothing_is_started() -> None:
    handover, before = handover_to(""), asyncio.all_tasks()
    handover.forward("north")
    assert asyncio.all_tasks() == before
    await handover.close()


async def test_calls_merge_until_their_request_begins() -> None:
    async with Receiver(status(202)) as replica:
        handover = handover_to(replica.url(""))
        for name in ("north", "", "north"):
            handover.forward(name)
        await replica.wait_arrived(2)
        handover.forward("north")
        await replica.wait_for(3)
        await handover.close()
    assert sorted(each.path for each in replica.arrivals) == ["/wake", "/wake/north", "/wake/north"]
    assert {each.headers["Authorization"] for each in replica.arrivals} == {f"Bearer {TOKEN}"}


async def test_a_refused_request_is_repeated_on_a_new_connection() -> None:
    accepted = asyncio.Event()

    async def balance(connection):
        while await connection.request():
            if connection.number == 3:
                accepted.set()
            await connection.write(b"HTTP/1.1 %d X\r\nContent-Length: 0\r\n\r\n" % (202 if accepted.is_set() else 503))

    async with raw_receiver(balance) as balancer, asyncio.timeout(30):
        handover = handover_to(balancer.url(""))
        handover.forward("north")
        await accepted.wait()
        await handover.close()


async def test_closing_gives_up_the_requests_to_a_silent_address(caplog: pytest.LogCaptureFixture) -> None:
    async with Receiver(silent) as replica:
        handover = handover_to(replica.url(""))
        for number in range(100):
            handover.forward(f"db{number}")
        await handover.close()
    assert len(replica.arrivals) <= MAX_CONCURRENT_WAKES
    assert warnings(caplog) == [
        "the process is shutting down and has cancelled the wake requests for 100 of its databases"
    ]


async def test_many_failures_are_one_warning(caplog: pytest.LogCaptureFixture) -> None:
    async with Receiver(status(401)) as replica:
        handover = handover_to(replica.url(""))
        for number in range(2 * MAX_CONCURRENT_WAKES):
            handover.forward(f"db{number}")
        await replica.wait_for(2 * MAX_CONCURRENT_WAKES)
        await handover.close()
    assert warnings(caplog) == [f"{replica.url('')} returned 401: the replica uses a different web.wake_token"]
