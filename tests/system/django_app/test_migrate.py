"""`manage.py migrate` with each state of the outbox schema and each kind of login."""

import asyncio

import psycopg
import pytest

from relay.database.schema.migrate import migrate
from relay.database.schema.migration import load_migrations
from relay.database.schema.upgrade import build_script, record_statement, script_parts
from relay.database.statements import SQL
from tests.support.django_app.project import LATEST, Project
from tests.support.heartbeats import keep_replicas_alive
from tests.support.waiting import eventually_sync

pytestmark = pytest.mark.long

#: The migrations after this version lock outbox.job.
OLDER = 57
INSERT = "INSERT INTO outbox.job (topic, payload) VALUES ('a', '{}')"
ROLES = "CREATE ROLE outbox_producer; CREATE ROLE outbox_relay; CREATE ROLE outbox_reader"
NO_CREATE = "REVOKE CREATE ON DATABASE shop FROM owner"


@pytest.mark.parametrize(
    ("setup", "has_roles"),
    [
        ("SELECT 1", False),
        ("ALTER ROLE owner CREATEROLE", True),
        (ROLES, True),
        (f"CREATE SCHEMA outbox AUTHORIZATION owner; {NO_CREATE}", False),
    ],
    ids=["single login", "creates roles", "existing roles", "empty schema"],
)
async def test_relay_migrate_has_nothing_to_do_after_django_installs_the_schema(
    project: Project, setup: str, *, has_roles: bool
) -> None:
    project.query(setup)
    assert f"installed schema version {LATEST}" in project.manage("migrate")
    assert project.query("SELECT to_regclass('outbox.one_login') IS NULL") == [has_roles]
    lines: list[str] = []
    await migrate(project.dsn(), report=lines.append)
    assert lines == ["nothing to do"]


@pytest.mark.parametrize("version", [LATEST, LATEST + 1], ids=["current", "newer"])
async def test_migrate_neither_changes_nor_locks_an_up_to_date_schema(project: Project, version: int) -> None:
    await migrate(project.dsn())
    if version > LATEST:
        project.query("INSERT INTO outbox.migration SELECT max(version) + 1, 'next', '', false FROM outbox.migration")
    with psycopg.connect(project.dsn()) as other:
        other.execute("LOCK outbox.job")
        other.execute(SQL["migration_lock"])
        assert "outbox" not in project.manage("migrate").lower()
    assert project.version() == version


@pytest.mark.parametrize("roles", [True, False])
async def test_schema_upgrade_keeps_jobs_and_whether_separate_database_roles_are_used(
    project: Project, *, roles: bool
) -> None:
    project.query(ROLES)
    await migrate(project.dsn(), load_migrations()[:OLDER], roles=roles)
    project.query(INSERT)
    project.manage("migrate")
    assert project.version() == LATEST
    assert project.query("SELECT to_regclass('outbox.one_login') IS NULL FROM outbox.job") == [roles]


@pytest.mark.parametrize(
    ("setup", "reason"),
    [
        ("GRANT outbox_relay TO owner", "does not own"),
        ("GRANT outbox_producer TO owner", "cannot read"),
        ("SELECT 1", "cannot read"),
    ],
)
async def test_older_schema_owned_by_another_role_is_not_upgraded_and_causes_a_warning(
    project: Project, setup: str, reason: str
) -> None:
    await migrate(project.dsn("postgres"), load_migrations()[:OLDER])
    project.query(setup)
    output = project.manage("migrate", "--verbosity=0")
    assert output.startswith("Warning:")
    assert reason in output
    assert project.version() == OLDER
    assert project.query("SELECT name FROM django_migrations") == ["0001"]


async def test_running_the_suggested_grant_silences_the_migrate_warning_for_an_up_to_date_schema(
    project: Project,
) -> None:
    await migrate(project.dsn("postgres"))
    project.query(project.manage("migrate", "--verbosity=0").partition("run: ")[2])
    assert project.manage("migrate", "--verbosity=0") == ""


async def test_producer_role_can_enqueue(project: Project) -> None:
    await migrate(project.dsn("postgres"))
    project.query("GRANT outbox_producer TO owner")
    project.manage("shell", "-c", "from outbox_producer.django import enqueue; enqueue('a', {})")
    assert project.query("SELECT topic FROM outbox.job") == ["a"]


async def test_schema_restored_from_a_schema_only_dump_gets_advice_to_run_relay_migrate(project: Project) -> None:
    await migrate(project.dsn())
    project.query("DELETE FROM outbox.migration")
    assert "schema-only dump; run `relay migrate`" in project.manage("migrate")


@pytest.mark.parametrize(
    ("setup", "remedy"),
    [
        ([NO_CREATE], "GRANT CREATE ON DATABASE shop TO owner"),
        (["DROP DATABASE shop", "CREATE DATABASE shop OWNER owner ENCODING SQL_ASCII TEMPLATE template0"], "use UTF8"),
    ],
)
def test_database_without_create_privilege_or_utf8_is_rejected(project: Project, setup: list[str], remedy: str) -> None:
    for statement in setup:
        project.query(statement, "postgres")
    assert remedy in project.manage("migrate", code=1)
    assert project.version() is None


def test_unrelated_schema_named_outbox_is_rejected(project: Project) -> None:
    project.query("CREATE SCHEMA outbox AUTHORIZATION owner CREATE TABLE job ()")
    assert "rename the schema" in project.manage("migrate", code=1)


def test_concurrent_commands_install_the_schema_once(project: Project) -> None:
    project.configure("INSTALLED_APPS.remove('shop')")
    project.query("ALTER ROLE owner SET default_transaction_isolation = 'repeatable read'")
    with psycopg.connect(project.dsn()) as relay:
        relay.execute(SQL["migration_lock"])
        with project.start("migrate") as first, project.start("migrate") as second:
            for process in (first, second):
                assert any("waiting for another process" in line for line in process.stdout)
            relay.rollback()
            output = first.stdout.read() + second.stdout.read()
            assert (first.wait(), second.wait(), output.count("installed schema")) == (0, 0, 1), output


async def test_producers_continue_while_an_upgrade_waits_for_its_lock(project: Project) -> None:
    await migrate(project.dsn(), load_migrations()[:OLDER])
    with psycopg.connect(project.dsn()) as slow:
        slow.execute(INSERT)
        with project.start("migrate") as process:
            eventually_sync(lambda: project.query("SELECT 1 FROM pg_locks WHERE NOT granted"))
            project.query(INSERT)
            slow.commit()
            assert "upgraded" in process.communicate()[0]


async def test_lock_timeout_fails_the_upgrade_and_leaves_the_schema_unchanged(project: Project) -> None:
    await migrate(project.dsn(), load_migrations()[:OLDER])
    project.query("ALTER ROLE owner SET lock_timeout = '100ms'")
    with psycopg.connect(project.dsn()) as slow:
        slow.execute(INSERT)
        output = project.manage("migrate", code=1)
    assert "outbox.job stayed in use" in output
    assert "Traceback" not in output
    assert project.version() == OLDER


async def test_upgrade_is_rejected_while_an_unsupported_replica_is_running(project: Project) -> None:
    await migrate(project.dsn(), load_migrations()[:OLDER])
    project.query(
        "INSERT INTO outbox.replica (name, version, started_at, destinations) VALUES ('old', '1.8.0', now(), '{}')"
    )
    async with keep_replicas_alive(project.dsn()):
        output = await asyncio.to_thread(project.manage, "migrate", code=1)
    assert "old (1.8.0); stop them" in output
    assert "Traceback" not in output
    assert project.version() == OLDER


async def test_project_migrations_inherit_no_lock_or_lock_timeout_from_the_outbox_upgrade(project: Project) -> None:
    await migrate(project.dsn(), load_migrations()[:OLDER])
    statement = """CREATE TABLE seen AS SELECT current_setting('lock_timeout'), count(*) FROM pg_locks
                    WHERE pid = pg_backend_pid() AND (relation = 'outbox.job'::regclass OR locktype = 'advisory')"""
    project.add_migration(f"migrations.RunSQL({statement!r})")
    project.manage("migrate")
    assert project.query("SELECT seen::text FROM seen") == ["(0,0)"]


def test_project_migrations_can_capture_and_enqueue_without_a_dependency(project: Project) -> None:
    project.add_migration("""
        migrations.RunSQL("SELECT outbox.capture('shop_order', topic => 'orders')"),
        migrations.RunPython(lambda apps, editor: apps.get_model("shop", "Order").objects.create()),
        migrations.RunPython(lambda apps, editor: enqueue("migrated", {}, using=editor.connection.alias)),
    """)
    project.manage("migrate", "shop")
    assert project.query("SELECT topic FROM outbox.job ORDER BY id") == ["orders.created", "migrated"]


def test_migration_with_an_exported_script_still_applies(project: Project) -> None:
    project.add_migration(f"migrations.RunSQL({build_script(one_login=True)!r})")
    project.manage("migrate")
    assert project.version() == LATEST


def test_django_app_upgrades_a_schema_installed_by_the_sql_script_of_an_earlier_release(project: Project) -> None:
    parts = [part.decode() for part in script_parts(0, one_login=True)]
    # Omit the last migration's record, and everything from there to the statement that restores the role.
    last_record = parts.index(f"{record_statement(load_migrations()[-1]).decode()};")
    project.add_migration(f"migrations.RunSQL({parts[:last_record] + parts[-1:]!r})")
    assert f"from version {LATEST - 1} to {LATEST}" in project.manage("migrate")


def test_migrating_backwards_installs_nothing(project: Project) -> None:
    project.manage("migrate")
    project.query("DROP SCHEMA outbox CASCADE")
    project.manage("migrate", "shop", "zero")
    assert project.version() is None
