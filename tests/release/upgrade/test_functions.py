"""An upgrade installs the functions in schema/*.sql, and a failed upgrade keeps the old ones.

The next release in these tests changes two functions. Its migration is empty.
"""

import asyncio
import os
import shutil
import subprocess
import sys
from pathlib import Path

import psycopg
import pytest

from relay.database.connection.pool import Database
from relay.database.schema.diff import diff_schema
from relay.database.schema.migrate import migrate
from tests.support.installation import Installation
from tests.support.next_release import NAME, build_next_version
from tests.support.queries import rows, until, value
from tests.support.releases import PREVIOUS, RELEASES, release_installation
from tests.support.repository import ROOT
from tests.support.schema.rows import connected

EDITS = {
    "RETURN setting::smallint;": "RETURN setting::smallint + 1;",
    "    $truncated$;": "    -- next\n    $truncated$;",
}
FUNCTIONS = "SELECT oid::regproc::text, xmin::text FROM pg_proc WHERE pronamespace = 'outbox'::regnamespace"
VERSION = "SELECT max(version) FROM outbox.migration"
# Ends the migration's session once it has replaced the function that sets the priority.
INTERRUPT = """
CREATE FUNCTION public.interrupt() RETURNS event_trigger LANGUAGE plpgsql AS $$
BEGIN
    PERFORM pg_terminate_backend(pg_backend_pid())
       FROM pg_event_trigger_ddl_commands() WHERE object_identity = 'outbox.default_priority()';
END $$;
CREATE EVENT TRIGGER interrupt ON ddl_command_end EXECUTE FUNCTION public.interrupt()
"""


@pytest.fixture(scope="module")
def next_release(tmp_path_factory):
    return build_next_version(tmp_path_factory.mktemp("next"), sql="", edits=EDITS)


@pytest.fixture
async def connection(new_database):
    await migrate(new_database)
    async with connected(new_database) as connection:
        yield connection


async def insert_with_priority_1(connection):
    """Returns the priority that the job gets."""
    await connection.execute("SET outbox.priority = 1")
    return await value(connection, "INSERT INTO outbox.job (topic, payload) VALUES ('paid', '{}') RETURNING priority")


async def python(tree: Path, *arguments: str, dsn: str = "") -> subprocess.CompletedProcess[str]:
    environment = {"PATH": os.environ["PATH"], "RELAY_DATABASE_DSN": dsn}
    return await asyncio.to_thread(
        subprocess.run, [sys.executable, *arguments], cwd=tree, env=environment, capture_output=True, text=True
    )


async def with_the_command(tree, dsn, _after):
    done = await python(tree, "-m", "relay", "migrate", dsn=dsn)
    assert done.returncode == 0, done.stderr


async def with_the_script(tree, dsn, after):
    script = await python(tree, "-m", "relay", "migrate", "--sql", "--after", str(after))
    assert script.returncode == 0, script.stderr
    async with await psycopg.AsyncConnection.connect(dsn) as connection:
        await connection.execute(script.stdout.encode())


@pytest.mark.parametrize("upgrade", [with_the_command, with_the_script])
async def test_empty_migration_replaces_exactly_the_changed_functions(next_release, new_database, connection, upgrade):
    before = set(await rows(connection, FUNCTIONS))
    await upgrade(next_release, new_database, await value(connection, VERSION))
    replaced = {name for name, _ in set(await rows(connection, FUNCTIONS)) - before}
    assert replaced == {"outbox.default_priority", "outbox.prepare_capture"}
    assert await insert_with_priority_1(connection) == 2


async def test_upgrade_replaces_the_functions_of_existing_captures(next_release, new_database, connection):
    await connection.execute("CREATE TABLE orders (id integer PRIMARY KEY); SELECT outbox.capture('orders')")
    await with_the_command(next_release, new_database, None)
    assert "-- next" in await value(connection, "SELECT pg_get_functiondef('outbox_capture.truncated'::regproc)")


@pytest.mark.parametrize("upgrade", [with_the_command, with_the_script])
async def test_functions_are_not_replaced_during_a_producers_transaction(
    next_release, new_database, connection, upgrade
):
    after = await value(connection, VERSION)
    waiting = "SELECT EXISTS (SELECT FROM pg_locks WHERE relation = 'outbox.job'::regclass AND NOT granted)"
    async with connection.transaction():
        await insert_with_priority_1(connection)
        upgrading = asyncio.create_task(upgrade(next_release, new_database, after))
        await until(connection, waiting)
        assert await value(connection, VERSION) == after
    await upgrading


async def test_older_release_does_not_put_its_functions_back(next_release, new_database):
    await with_the_command(next_release, new_database, None)
    assert await migrate(new_database) == []
    async with connected(new_database) as connection:
        assert await insert_with_priority_1(connection) == 2


@pytest.mark.timeout(300)
@pytest.mark.parametrize("failure", ["refused", "interrupted"])
async def test_failed_upgrade_leaves_the_previous_release_working_and_upgradable(
    sandbox, tmp_path, new_database, receiver, next_release, failure
):
    old: Installation = await asyncio.to_thread(
        release_installation, PREVIOUS, sandbox, tmp_path, new_database, fresh=False
    )
    old.configure({"billing": {"url": receiver.url("/billing"), "topics": ["*"]}})
    await old.succeed("migrate")
    await old.succeed("sync")
    async with old, connected(new_database) as connection:
        await old.start()
        await until(connection, "SELECT EXISTS (SELECT FROM outbox.replica)")
        if failure == "refused":
            next_release = build_next_version(tmp_path / "next", sql="-- oldest release: 99.0\n", edits=EDITS)
        else:
            await connection.execute(INTERRUPT)
        before = set(await rows(connection, FUNCTIONS))

        done = await python(next_release, "-m", "relay", "migrate", dsn=new_database)
        assert ("stop them" if failure == "refused" else "the connection was lost") in done.stderr, done.stderr
        assert (await value(connection, VERSION), set(await rows(connection, FUNCTIONS))) == (
            RELEASES[PREVIOUS],
            before,
        )
        assert await insert_with_priority_1(connection) == 1
        await receiver.wait_for(1)

        await connection.execute("DROP EVENT TRIGGER IF EXISTS interrupt")
        await migrate(new_database)
    async with Database(new_database, name="check") as database:
        assert await diff_schema(database) == []


@pytest.mark.long
@pytest.mark.timeout(300)
async def test_next_release_recognizes_a_schema_only_dump_although_it_changed_the_functions(
    tmp_path, new_database, connection
):
    tree = build_next_version(tmp_path, sql="", edits=EDITS)
    for name in ("tools", "tests/support"):
        shutil.copytree(ROOT / name, tree / name, ignore=shutil.ignore_patterns("__pycache__"))
    (tree / "tests/__init__.py").touch()
    generate = (
        "from tools.generators import catalog as c; c.FUNCTIONS.write_text(c.render_functions());"
        "c.HISTORY.write_text(c.render_history()); c.CATALOG.write_text(c.render_catalog())"
    )
    generated = await python(tree, "-c", generate)
    assert generated.returncode == 0, generated.stderr
    await connection.execute("TRUNCATE outbox.migration")
    done = await python(tree, "-m", "relay", "migrate", dsn=new_database)
    assert f"applied {NAME}\n" in done.stdout, done.stderr
    assert await insert_with_priority_1(connection) == 2
