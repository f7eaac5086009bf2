"""No replica sends moved jobs in the wrong order during an upgrade or after a rollback."""

import asyncio
import json

import pytest

from relay.database.schema.migrate import migrate
from relay.errors import SchemaError
from tests.support.queries import until, value
from tests.support.releases import PREVIOUS, RELEASES, release_installation
from tests.support.schema.rows import connected, insert

#: The last release that ignores positions.
IGNORES_POSITIONS = "67ce5f06"


@pytest.fixture
async def old(sandbox, tmp_path, new_database, receiver, commit):
    old = await asyncio.to_thread(release_installation, commit, sandbox, tmp_path, new_database, fresh=False)
    old.configure({"shop": {"url": receiver.url("/shop"), "topics": ["*"]}})
    await old.succeed("migrate")
    await old.succeed("sync")
    async with old:
        yield old


@pytest.mark.timeout(300)
@pytest.mark.parametrize("commit", [PREVIOUS])
async def test_previous_release_sends_moved_jobs_in_commit_order(old, new_database, receiver):
    await migrate(new_database)
    async with connected(new_database) as slow, connected(new_database) as quick:
        async with slow.transaction():
            last = await insert(slow, entity_key="a", payload='"last"')
            await insert(quick, entity_key="a", payload='"first"')
            await slow.execute("CREATE TABLE orders AS SELECT 1 AS id")
        position = await value(quick, "SELECT relay_sequence FROM outbox.job WHERE id = %s", last)
    await old.start()
    await receiver.wait_for(2)
    assert [(json.loads(each.body), each.sequence) for each in receiver.arrivals] == [
        ("first", last + 1),
        ("last", position),
    ]


@pytest.mark.long
@pytest.mark.timeout(300)
@pytest.mark.parametrize("commit", [IGNORES_POSITIONS])
async def test_direct_upgrade_changes_nothing_while_a_replica_ignores_positions(old, new_database, receiver, commit):
    await old.start()
    async with connected(new_database) as connection:
        await until(connection, "SELECT EXISTS (SELECT FROM outbox.replica)")
        with pytest.raises(SchemaError, match="one minor release at a time"):
            await migrate(new_database)
        assert await value(connection, "SELECT max(version) FROM outbox.migration") == RELEASES[commit]
        await insert(connection, entity_key="a")
    await receiver.wait_for(1)
