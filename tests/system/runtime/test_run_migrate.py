"""`relay run --migrate`: concurrent starts, signals and health checks during the migration, failures and rollbacks."""

import json
import shlex
from collections.abc import AsyncIterator

import httpx
import psycopg
import pytest
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from relay.database.schema.migration import known_migrations
from tests.support.endpoints.installation import KEY, SECTION
from tests.support.installation import Installation, Replica
from tests.support.pid_namespace import pid_1_prefix, terminate_pid_1
from tests.support.ports import free_port
from tests.support.proxies.silencing import SilencingProxy
from tests.support.queries import Connection, column, until, value
from tests.support.receiver import Receiver

RUN = ("run", "--migrate")
HOOK = {"shop": {"url": "http://127.0.0.1:1/", "topics": ["order.*"]}}
JOB = "INSERT INTO outbox.job (topic, payload) VALUES ('order.paid', '{}')"
NEWER_MIGRATION = "INSERT INTO outbox.migration VALUES (999, '0999_later', '', %s)"
# Stalls the migration that creates outbox.destination, in the middle of its transaction.
STALL = """
CREATE FUNCTION public.stall() RETURNS event_trigger LANGUAGE plpgsql AS $$
BEGIN
    PERFORM pg_sleep(600) WHERE to_regclass('outbox.destination') IS NOT NULL;
END $$;
CREATE EVENT TRIGGER stall ON ddl_command_end EXECUTE FUNCTION public.stall()
"""
IS_COMPRESSED = "SELECT attstorage = 'x' FROM pg_attribute WHERE attrelid = 'outbox.job'::regclass AND attname = 'body'"
SLEEPING = "SELECT count(*) = %s FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'PgSleep'"


@pytest.fixture
async def owner(installation: Installation, new_database: str) -> AsyncIterator[Connection]:
    """A connection to an unmigrated database, for which `installation` is configured with `HOOK`."""
    installation.dsn = new_database
    installation.environment.pop("RELAY_DATABASE_LISTEN_DSN", None)
    installation.configure(HOOK)
    async with await psycopg.AsyncConnection.connect(new_database, autocommit=True) as connection:
        yield connection


async def start(installation: Installation) -> Replica:
    replica = await installation.spawn(arguments=RUN)
    await replica.event("replica_started")
    return replica


async def stall_in_migration(installation: Installation, owner: Connection, prefix: str = "") -> Replica:
    await owner.execute(STALL)
    replica = await installation.spawn(arguments=RUN, shell=prefix)
    await until(owner, SLEEPING, 1)
    return replica


async def assert_fails_like(command: str, code: int, installation: Installation) -> None:
    """Asserts that `relay run --migrate` has the exit code and error message of the separate command."""
    separate, combined = await installation.command(command), await installation.command(*RUN)
    messages = [line for line in combined.error.splitlines() if not line.startswith("{")]
    assert (combined.code, messages) == (separate.code, separate.error.splitlines())
    assert combined.code == code


@pytest.mark.long
async def test_destination_whose_auth_code_is_broken_is_still_registered(
    installation: Installation, owner: Connection
) -> None:
    broken = {**HOOK["shop"], "httpx": {"auth": "absent_module:Auth"}}
    installation.configure({**HOOK, "crm": broken}, replica={"skip_broken_destinations": True})
    await start(installation)
    assert await column(owner, "SELECT name FROM outbox.destination ORDER BY 1") == ["crm", "shop"]


async def test_concurrent_replicas_set_up_an_empty_database_once_and_deliver(
    installation: Installation, owner: Connection, receiver: Receiver
) -> None:
    installation.environment["ENDPOINT_KEY"] = KEY
    installation.configure({"shop": {"url": receiver.url(), "topics": ["order.*"]}}, endpoints=SECTION)
    replicas = [await installation.spawn(name, RUN) for name in ("one", "two", "three")]
    for replica in replicas:
        await replica.event("replica_started")
    await owner.execute(JOB)
    await receiver.wait_for(1)
    assert sum(each["text"].startswith("applied ") for each in installation.logged("migration_progress")) == 1
    assert sorted(each["registered"] for each in installation.logged("sync_finished")) == [[], [], ["shop"]]
    assert len(installation.logged("sync_finished", endpoints_changed=True)) == 1


async def test_sigterm_rolls_back_a_first_installation_and_the_next_start_completes_it(
    installation: Installation, owner: Connection
) -> None:
    replica = await stall_in_migration(installation, owner)
    assert await replica.stop() == 0
    # The statement must be canceled. Otherwise, it would keep its locks after the replica has exited.
    await until(owner, SLEEPING, 0)
    assert await value(owner, "SELECT to_regclass('outbox.job')") is None
    await owner.execute("DROP EVENT TRIGGER stall")
    await start(installation)
    assert await value(owner, "SELECT count(*) FROM outbox.migration") == len(known_migrations())
    assert await value(owner, IS_COMPRESSED)


@pytest.mark.linux
@pytest.mark.needs("unshare")
async def test_sigterm_stops_the_migration_as_pid_1(installation: Installation, owner: Connection) -> None:
    replica = await stall_in_migration(installation, owner, f"exec {shlex.join(pid_1_prefix())}")
    terminate_pid_1(replica.process.pid)
    assert await replica.ended() == 0
    await until(owner, SLEEPING, 0)


async def test_replica_is_live_but_not_ready_during_the_migration(
    installation: Installation, owner: Connection
) -> None:
    port = free_port()
    installation.configure(HOOK, web={"port": port})
    replica = await stall_in_migration(installation, owner)
    async with httpx.AsyncClient(base_url=f"http://127.0.0.1:{port}", trust_env=False) as client:
        codes = {path: (await client.get(path)).status_code for path in ("/livez", "/startupz", "/readyz")}
    await replica.stop()
    assert codes == {"/livez": 200, "/startupz": 503, "/readyz": 503}


@pytest.mark.long
async def test_migration_waits_for_the_database(installation: Installation, database: str) -> None:
    port = free_port()
    installation.dsn = make_conninfo(database, host="127.0.0.1", port=port)
    installation.configure(HOOK)
    replica = await installation.spawn(arguments=RUN)
    await replica.event("database_awaited")
    async with SilencingProxy(int(str(conninfo_to_dict(database)["port"])), port):
        await replica.event("replica_started")
        assert await replica.stop() == 0


async def test_unreachable_database_fails_like_migrate(installation: Installation) -> None:
    installation.dsn = f"postgresql://relay@127.0.0.1:{free_port()}/shop"
    installation.configure(HOOK)
    separate = await installation.command("migrate")
    # The time limit shortens the 30 s wait for the database.
    combined = await installation.command(*RUN, "--until-idle", "--time-limit", "0.1s")
    assert (combined.code, combined.error.splitlines()[-1]) == (3, separate.error.strip())


async def test_missing_privilege_fails_like_migrate_without_waiting(
    installation: Installation, owner: Connection
) -> None:
    await owner.execute("CREATE ROLE run_migrate_guest LOGIN")
    try:
        installation.dsn = make_conninfo(installation.dsn, user="run_migrate_guest")
        installation.configure(HOOK)
        await assert_fails_like("migrate", 3, installation)
    finally:
        await owner.execute("DROP ROLE run_migrate_guest")
    assert "database_awaited" not in "".join(installation.outputs)


async def test_missing_destinations_fail_like_sync_before_anything_is_migrated(
    installation: Installation, owner: Connection
) -> None:
    installation.configure({})
    await assert_fails_like("sync", 2, installation)
    assert await value(owner, "SELECT to_regnamespace('outbox')") is None


async def test_outdated_generation_fails_like_sync(installation: Installation) -> None:
    installation.configure(HOOK, registry={"generation": 2})
    await installation.succeed("sync")
    installation.configure(HOOK, registry={"generation": 1})
    await assert_fails_like("sync", 5, installation)


@pytest.mark.long
async def test_locked_destination_that_must_change_fails_like_sync(
    installation: Installation, connection: Connection
) -> None:
    installation.configure(HOOK)
    await installation.succeed("sync")
    installation.configure({"shop": {**HOOK["shop"], "topics": ["order.*", "invoice.*"]}})
    async with connection.transaction():
        await connection.execute("SELECT FROM outbox.destination FOR UPDATE")
        await assert_fails_like("sync", 5, installation)


async def test_older_release_starts_on_a_newer_compatible_schema(installation: Installation, owner: Connection) -> None:
    await installation.succeed("migrate")
    await owner.execute(NEWER_MIGRATION, [True])
    replica = await start(installation)
    assert replica.logged("migration_progress", text="nothing to do")


@pytest.mark.long
async def test_older_release_fails_like_migrate_on_a_newer_incompatible_schema(
    installation: Installation, owner: Connection
) -> None:
    await installation.succeed("migrate")
    await owner.execute(NEWER_MIGRATION, [False])
    await assert_fails_like("migrate", 4, installation)
    assert await column(owner, "SELECT name FROM outbox.destination") == []


@pytest.mark.long
async def test_until_idle_prints_only_its_summary(installation: Installation) -> None:
    installation.configure(HOOK)
    assert json.loads(await installation.succeed(*RUN, "--until-idle", "--json"))["ended"] == "idle"


async def test_databases_section_is_rejected(installation: Installation, database: str) -> None:
    installation.configure(HOOK, databases={"named": {"north": {"dsn": database}}})
    done = await installation.command(*RUN)
    assert (done.code, "--migrate cannot be used with a databases section" in done.error) == (2, True), done
