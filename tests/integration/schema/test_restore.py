"""Each common way to restore a dump preserves every row and the complete schema."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from psycopg import sql

from relay.database.schema.migrate import compare_schema_version, migrate
from relay.database.schema.migration import load_migrations
from tests.integration.schema.catalog import catalog
from tests.integration.schema.extra_migrations import NAMES
from tests.integration.schema.migrating import relay
from tests.support.postgres import Postgres
from tests.support.queries import column, rows
from tests.support.schema.dump_restore import dump, restore, run_pg_program
from tests.support.schema.rows import connected, insert, subscribe

# Maps each job state to the SET clause that puts a new job in that state. The key is also the job's idempotency key.
STATES = {
    "new": "",
    "woken": "run_at = created_at + interval '1 hour'",
    "retried": "claims = 1, attempts = 1, run_at = now() + interval '1 hour'",
    "redriven": "claims = 3, redrive = true, run_at = now()",
    "running": "status = 'running', claims = 1, attempts = 1, locked_by = 'r', locked_until = now()",
    "blocked": "status = 'blocked'",
    "done": "status = 'done', claims = 1, attempts = 1, finished_at = now(), holds_lane = false",
    "dead": "status = 'dead', claims = 1, attempts = 1, finished_at = now()",
    "discarded": "status = 'discarded', finished_at = now(), holds_lane = false",
    "unrouted": "destination = NULL, status = 'unrouted'",
    "cancelled": "destination = NULL, status = 'discarded', finished_at = now(), holds_lane = false",
}
ALL = "SELECT to_jsonb(j)::text FROM outbox.job j ORDER BY j.id"
DATA = ("--data-only", "--exclude-table=outbox.migration")


@pytest.fixture
async def source(copy: str) -> str:
    """The DSN of a database with a job in each state, a scheduled job, several destinations, and a failed attempt."""
    async with connected(copy) as connection:
        for name, change in STATES.items():
            await insert(connection, idempotency_key=name, entity_key=name)
            if change:
                statement = sql.SQL("UPDATE outbox.job SET {} WHERE idempotency_key = {}")
                await connection.execute(statement.format(sql.SQL(change), name))
        await insert(connection, idempotency_key="scheduled", run_at="2222-02-02")
        await connection.execute("UPDATE outbox.job SET created_at = created_at - interval '1 day'")
        await connection.execute(
            "INSERT INTO outbox.attempt (job_id, claim, attempt, replica, error_class, detail, duration_s)"
            " VALUES (3, 60, 1, 'r', 'status', '500', 1)"
        )
        # Register subscribers after inserting the jobs, so that the test detects a restore that routes the jobs again.
        await subscribe(connection, "one", "*")
        await subscribe(connection, "two", "*")
        # If a restore emitted events for these two rows again, the events would take ids that belong to restored jobs.
        await connection.execute("""
            INSERT INTO outbox.destination (name, paused_at, paused_why) VALUES ('paused', now(), 'a test');
            INSERT INTO outbox.operation (actor, verb, destination) VALUES ('Ada', 'pause', 'paused')""")
        await subscribe(connection, "operators", "relay.*")
        await connection.execute("UPDATE outbox.destination SET paused_why = 'moved to the end' WHERE name = 'paused'")
    return copy


@pytest.fixture
def target(postgres: Postgres, _numbers: Iterator[int]) -> str:
    """The DSN of an empty database."""
    return postgres.create_database(f"target_{next(_numbers)}")


async def test_full_restore_preserves_the_jobs_and_the_schema(
    postgres: Postgres, source: str, target: str, tmp_path: Path
) -> None:
    dump(postgres, source, tmp_path / "dump")
    restore(postgres, tmp_path / "dump", target)
    assert await migrate(target) == []
    async with connected(source) as before, connected(target) as after:
        assert await rows(after, ALL) == await rows(before, ALL)
        assert await catalog(after) == await catalog(before)


@pytest.mark.parametrize("options", [(), ("--disable-triggers",)], ids=["with triggers", "triggers disabled"])
@pytest.mark.parametrize("form", [(), ("--inserts",)], ids=["copy", "inserts"])
async def test_data_only_restore_preserves_jobs_and_attempts(
    postgres: Postgres, source: str, target: str, tmp_path: Path, form: tuple[str, ...], options: tuple[str, ...]
) -> None:
    await migrate(target)
    dump(postgres, source, tmp_path / "dump", *DATA, *form)
    restore(postgres, tmp_path / "dump", target, *options)
    async with connected(source) as before, connected(target) as after:
        assert await rows(after, ALL) == await rows(before, ALL)
        assert await rows(after, "TABLE outbox.attempt") == await rows(before, "TABLE outbox.attempt")
        new = await insert(after)
        assert new > max(await column(before, "SELECT id FROM outbox.job"))


@pytest.mark.long
async def test_migrate_restores_trigger_firing_modes_reset_by_pg_restore_disable_triggers(
    postgres: Postgres, source: str, target: str, tmp_path: Path
) -> None:
    await migrate(target)
    dump(postgres, source, tmp_path / "dump", *DATA)
    restore(postgres, tmp_path / "dump", target, "--disable-triggers", "--data-only")
    assert "trigger job_route_loaded has lost its firing mode" in relay(target, "check").stdout
    assert relay(target, "migrate").stdout.splitlines() == [
        "restored the mode of the trigger job_clear_error_responses",
        "restored the mode of the trigger job_follow_id",
        "restored the mode of the trigger job_route_loaded",
        "restored the mode of the trigger operation_follow_id",
        "restored the mode of the trigger replay_follow_id",
    ]
    async with connected(source) as before, connected(target) as after:
        assert await catalog(after) == await catalog(before)


#: Maps each restore method to its pg_dump options and the options of each successive pg_restore run.
USUAL = {
    "whole": ((), [()]),
    "in parallel": ((), [("--jobs=3",)]),
    "in one transaction, without owners": ((), [("--single-transaction", "--no-owner", "--no-privileges")]),
    "over itself": ((), [(), ("--clean", "--if-exists")]),
    "by sections": ((), [(f"--section={each}",) for each in ("pre-data", "data", "post-data")]),
    "schema, then rows": ((), [("--schema-only",), ("--data-only", "--disable-triggers", "--jobs=3")]),
    "with inserts": (("--column-inserts", "--no-comments", "--quote-all-identifiers"), [()]),
}


@pytest.mark.long
@pytest.mark.parametrize(
    ("dumped", "restored"),
    [
        pytest.param(*options, id=name, marks=() if name in {"over itself", "schema, then rows"} else pytest.mark.long)
        for name, options in USUAL.items()
    ],
)
async def test_common_restore_options_preserve_captures_and_endpoints(
    postgres: Postgres, source: str, target: str, tmp_path: Path, dumped: tuple, restored: list
) -> None:
    async with connected(source) as connection:
        await connection.execute("""
            INSERT INTO outbox.endpoint_setting VALUES (true, true, 5, false, 0);
            INSERT INTO outbox.topic VALUES ('orders.created', '', NULL, '{*}', true);
            SELECT outbox.add_endpoint('acme', 'https://example.com/');
            CREATE TABLE orders (id int PRIMARY KEY, account text);
            SELECT outbox.capture('orders', columns => '{id}', tenant => 'account');
            INSERT INTO orders VALUES (1, 'acme');
            INSERT INTO outbox.job (topic, payload, expires_at) VALUES ('soon', '1', now() + interval '1 min')""")
    run_pg_program(postgres, "pg_dump", "--format=custom", f"--file={tmp_path / 'dump'}", *dumped, source)
    for options in restored:
        restore(postgres, tmp_path / "dump", target, *options)
    assert await migrate(target) == []
    assert "none: schema outbox matches the migrations" in relay(target, "check", "--schema").stdout
    async with connected(source) as before, connected(target) as after:
        for table in await column(before, "SELECT tablename FROM pg_tables WHERE schemaname = 'outbox'"):
            query = sql.SQL("SELECT t::text FROM {} t ORDER BY 1").format(sql.Identifier("outbox", table))
            assert await rows(after, query) == await rows(before, query), table
        await after.execute("INSERT INTO orders VALUES (2, 'acme')")
        assert len(await rows(after, "SELECT FROM outbox.job WHERE entity_key = 'orders:2'")) == 3


@pytest.mark.long
async def test_earlier_schema_restored_to_a_server_without_the_roles_can_be_upgraded(
    postgres: Postgres, other_cluster: Postgres, target: str, tmp_path: Path
) -> None:
    await migrate(target, load_migrations()[:44])
    dump(postgres, target, tmp_path / "dump", "--no-privileges")
    moved = other_cluster.create_database("moved")
    restore(other_cluster, tmp_path / "dump", moved)
    assert relay(moved, "migrate").returncode == 0
    assert "none: schema outbox matches the migrations" in relay(moved, "check", "--schema").stdout


async def test_migrate_records_the_migrations_after_a_schema_only_restore(
    postgres: Postgres, source: str, target: str, tmp_path: Path
) -> None:
    dump(postgres, source, tmp_path / "dump", "--schema-only")
    restore(postgres, tmp_path / "dump", target)
    assert (await compare_schema_version(target)).status == "behind"
    done = relay(target, "migrate")
    assert (done.returncode, done.stdout) == (0, f"recorded {', '.join(NAMES)}: schema outbox matches them\n")
    async with connected(source) as before, connected(target) as after:
        assert await catalog(after) == await catalog(before)


async def test_migrate_rejects_a_schema_only_restore_that_differs_from_the_migrations(
    postgres: Postgres, source: str, target: str, tmp_path: Path
) -> None:
    async with connected(source) as connection:
        await connection.execute("DROP INDEX outbox.job_died")
    dump(postgres, source, tmp_path / "dump", "--schema-only")
    restore(postgres, tmp_path / "dump", target)
    done = relay(target, "migrate")
    assert done.returncode == 4
    assert "index job_died is missing" in done.stderr
    async with connected(target) as connection:
        assert await rows(connection, "TABLE outbox.migration") == []


@pytest.fixture
async def without_roles(
    postgres: Postgres, other_cluster: Postgres, source: str, tmp_path: Path, _numbers: Iterator[int]
) -> str:
    """The DSN of a database that was restored to a cluster without the roles."""
    target = other_cluster.create_database(f"without_roles_{next(_numbers)}")
    dump(postgres, source, tmp_path / "dump")
    output = restore(other_cluster, tmp_path / "dump", target, expected=1)
    assert 'role "outbox_relay" does not exist' in output
    return target


@pytest.mark.long
async def test_migrate_recreates_missing_roles_and_their_grants_after_a_restore(
    source: str, without_roles: str
) -> None:
    checked = relay(without_roles, "check", "--schema")
    done = relay(without_roles, "migrate")
    again = relay(without_roles, "migrate")
    assert checked.returncode == 1
    assert "the role outbox_relay does not exist: run `relay migrate`" in checked.stdout
    assert (done.returncode, done.stdout) == (
        0, "created the roles outbox_producer, outbox_reader, outbox_relay\nrestored the grants of schema outbox\n"
    )  # fmt: skip
    assert again.stdout == "nothing to do\n"
    async with connected(source) as before, connected(without_roles) as after:
        assert await catalog(after) == await catalog(before)


async def test_migrate_restores_grants_after_a_restore_without_privileges(
    postgres: Postgres, source: str, target: str, tmp_path: Path
) -> None:
    dump(postgres, source, tmp_path / "dump", "--no-privileges")
    restore(postgres, tmp_path / "dump", target)
    assert relay(target, "migrate").stdout == "restored the grants of schema outbox\n"
    assert relay(target, "check", "--schema").returncode == 0
