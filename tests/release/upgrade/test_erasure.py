"""Release 1.13.0 deletes jobs without clearing their error responses, so the database has to clear them."""

import asyncio

import pytest
from aiohttp import web

from relay.database.schema.migrate import migrate
from tests.support.queries import column, until
from tests.support.receiver import accept
from tests.support.releases import release_installation
from tests.support.schema.rows import connected

RELEASE_1_13 = "5c52a90e"


async def echo(_arrival):
    return web.Response(status=500, text="ada@example.com")


@pytest.mark.timeout(300)
@pytest.mark.parametrize("done_s", [0, pytest.param(0.1, marks=pytest.mark.long)])
async def test_stored_error_responses_are_cleared_when_an_older_replica_deletes_a_job(
    sandbox, tmp_path, new_database, receiver, done_s
):
    await migrate(new_database)
    old = await asyncio.to_thread(release_installation, RELEASE_1_13, sandbox, tmp_path, new_database, fresh=False)
    old.configure({"crm": {"url": receiver.url(), "topics": ["*"]}}, retention={"done_s": done_s, "sweep_s": 0.1})
    assert (await old.command("sync")).code == 0
    receiver.responder = echo
    async with connected(new_database) as connection:
        await connection.execute("INSERT INTO outbox.job (topic, payload) VALUES ('t', '{}')")
        replica = await old.start()
        await until(connection, "SELECT EXISTS (SELECT FROM outbox.attempt WHERE response <> '')")
        receiver.responder = accept
        await until(connection, "SELECT NOT EXISTS (SELECT FROM outbox.job)")
        assert await replica.stop() == 0
        assert await column(connection, "SELECT DISTINCT response FROM outbox.attempt") == [b""]
