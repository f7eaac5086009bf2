"""A producer's wake request (`Waker`) wakes a sleeping database long before the replica's next visit."""

import httpx
import pytest

from outbox_producer import Waker
from tests.support.configuration import named_databases
from tests.support.databases import insert
from tests.support.installation import Installation
from tests.support.ports import free_port
from tests.support.receiver import Receiver

TOKEN = "the-token-that-only-wakes"


@pytest.mark.parametrize("name", ["", "north"], ids=["single", "several"])
async def test_wake_request_delivers_the_job_of_a_sleeping_database(
    installation: Installation, database: str, name: str
) -> None:
    port = free_port()
    installation.environment |= {"RELAY_WEB_WAKE_TOKEN": TOKEN, "RELAY_LOG_LEVEL": "debug"}
    async with Receiver() as receiver:
        installation.configure(
            {"shop": {"url": receiver.url(), "topics": ["order.*"]}},
            database={"sleep_after_s": 0.2, "visit_s": 86_400},
            web={"port": port},
            **({"databases": named_databases({name: database})} if name else {}),
        )
        await installation.succeed("sync")
        await insert(database)
        replica = await installation.start()
        await receiver.wait_for(1)
        await replica.event("database_asleep")
        await insert(database)
        Waker(f"http://127.0.0.1:{port}", TOKEN).wake(name)
        await receiver.wait_for(2)
        assert await replica.stop() == 0


async def test_wake_request_for_an_unknown_database_returns_404(installation: Installation, receiver: Receiver) -> None:
    port = free_port()
    installation.environment["RELAY_WEB_WAKE_TOKEN"] = TOKEN
    installation.configure({"shop": {"url": receiver.url()}}, web={"port": port})
    await installation.start()
    async with httpx.AsyncClient(headers={"Authorization": f"Bearer {TOKEN}"}, timeout=None) as client:  # noqa: S113
        assert (await client.post(f"http://127.0.0.1:{port}/wake/south")).status_code == 404
