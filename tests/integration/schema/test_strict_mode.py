"""Strict mode reports the two producer mistakes, and accepts every transaction that does not make them."""

import asyncio
import re
from collections.abc import AsyncIterator
from pathlib import Path

import psycopg
import pytest
from psycopg import AsyncConnection, errors

from relay.database.schema.migrate import migrate
from relay.database.schema.migration import load_migrations
from relay.local.sandbox import Sandbox
from tests.support.markdown import snippet
from tests.support.pooler import pgbouncer
from tests.support.postgres import Postgres
from tests.support.queries import Connection, column, value
from tests.support.schema.dump_restore import dump, restore
from tests.support.schema.rows import connected
from tests.support.waiting import WAIT_TIMEOUT_S

TABLES = """
CREATE TABLE orders (id integer PRIMARY KEY, status text);
INSERT INTO orders VALUES (1, 'new');
CREATE TABLE payments (id integer) PARTITION BY RANGE (id);
CREATE TABLE payments_all PARTITION OF payments DEFAULT;
CREATE TABLE outbox.own_table (id integer);
CREATE VIEW open_orders AS SELECT * FROM orders;
CREATE SEQUENCE numbers;
CREATE TABLE captured (id integer PRIMARY KEY);
SELECT outbox.capture('captured', 'captured');
GRANT ALL ON orders, payments, outbox.own_table, open_orders, numbers, captured TO outbox_producer;
INSERT INTO outbox.destination (name, topics) VALUES ('billing', '{*}'), ('search', '{*}');
"""
WRITE = "UPDATE orders SET status = 'paid'"
LOCK = "SELECT FROM orders FOR UPDATE"
JOB = "INSERT INTO outbox.job (topic, payload) VALUES ('order.paid', '{}')"
KEYED = "INSERT INTO outbox.job (topic, entity_key, payload) VALUES ('order.paid', 'order-1', '{}')"
ORDERED = "SELECT outbox.enqueue_ordered('order.paid', 'order-1', '{}')"
TWICE = """INSERT INTO outbox.job (topic, payload) VALUES ('order.paid', to_json('{"id": 1}'::text))"""
SKIP = "SET LOCAL outbox.skip_strict_mode = on"
IMMEDIATE = "SET CONSTRAINTS ALL IMMEDIATE"
# Points the check at a view of pg_locks that appends a letter to the setting test.reads on each read.
COUNT_LOCK_READS = """
CREATE VIEW public.counted_locks AS
SELECT * FROM pg_locks
 WHERE (SELECT set_config('test.reads', concat(current_setting('test.reads', true), 'x'), true)) > '';
DO $$ BEGIN
    EXECUTE replace(pg_get_functiondef('outbox.strict_has_written'::regproc), 'pg_locks', 'public.counted_locks');
END $$
"""

CORRECT = {
    "write first": [WRITE, KEYED],
    "write last": [JOB, KEYED, WRITE],
    "enqueue_ordered": [ORDERED, WRITE],
    "write in a CTE": [f"WITH changed AS ({WRITE}) {KEYED}"],
    "job in a CTE": [f"WITH job AS ({JOB}) {WRITE}"],
    "released savepoint": ["SAVEPOINT s", WRITE, "RELEASE s", KEYED],
    "job rolled back": ["SAVEPOINT s", JOB, "ROLLBACK TO s"],
    "later write rolled back": [WRITE, KEYED, "SAVEPOINT s", WRITE, "ROLLBACK TO s"],
    "partitioned table": ["INSERT INTO payments VALUES (1)", KEYED],
    "temporary table": ["CREATE TEMP TABLE cart (id integer) ON COMMIT DROP", "INSERT INTO cart VALUES (1)", KEYED],
    "dropped table": [JOB, "CREATE TEMP TABLE cart (id integer)", "DROP TABLE cart"],
    "own table in schema outbox": ["INSERT INTO outbox.own_table VALUES (1)", KEYED],
    "view": ["UPDATE open_orders SET status = 'paid'", KEYED],
    "truncate": ["TRUNCATE payments", KEYED],
    "immediate constraints first": [IMMEDIATE, JOB, WRITE],
    "immediate constraints in between": [JOB, IMMEDIATE, IMMEDIATE, WRITE],
    "immediate constraints in a savepoint": [JOB, "SAVEPOINT s", IMMEDIATE, "ROLLBACK TO s", WRITE],
    "write last at repeatable read": ["SET TRANSACTION ISOLATION LEVEL REPEATABLE READ", KEYED, WRITE],
    "exception block": [f"DO $$ BEGIN {JOB}; EXCEPTION WHEN unique_violation THEN NULL; END $$", WRITE],
    "timer alone": ["SELECT outbox.schedule('order.late', 'order-1', now(), '{}', 'order-1')"],
    "capture": ["INSERT INTO captured VALUES (1)"],
    "no job": ["INSERT INTO outbox.job (topic, payload) SELECT 'order.paid', '{}' WHERE false"],
    "opt out": [SKIP, KEYED, TWICE],
    "opt out after the job": [JOB, SKIP],
}
MISTAKES = {
    "alone": ("job_without_write", [JOB]),
    "only a read": ("job_without_write", ["SELECT FROM orders", JOB]),
    "only a sequence": ("job_without_write", ["SELECT nextval('numbers')", JOB]),
    "serializable read": ("job_without_write", ["SET TRANSACTION ISOLATION LEVEL SERIALIZABLE", "TABLE orders", KEYED]),
    "only a lock": ("job_without_write", [LOCK, KEYED]),
    "enqueue_ordered alone": ("job_without_write", [ORDERED]),
    "alone with an expiry": (
        "job_without_write",
        ["INSERT INTO outbox.job (topic, payload, expires_at, tenant) VALUES ('order.paid', '{}', 'tomorrow', 'acme')"],
    ),
    "write rolled back": ("job_without_write", ["SAVEPOINT s", WRITE, KEYED, "ROLLBACK TO s", JOB]),
    "first job rolled back": ("job_without_write", ["SAVEPOINT s", JOB, "ROLLBACK TO s", JOB]),
    "immediate constraints first": ("job_without_write", [IMMEDIATE, JOB]),
    "immediate constraints last": ("job_without_write", [JOB, IMMEDIATE, IMMEDIATE]),
    "object": ("payload_encoded_twice", [WRITE, TWICE]),
    "array": ("payload_encoded_twice", [WRITE, TWICE.replace('{"id": 1}', "\n [1]")]),
}


@pytest.fixture(scope="module")
def strict_dsn(postgres: Postgres, template: str) -> str:
    dsn = postgres.create_database("strict_mode", template=template)
    with psycopg.connect(dsn) as connection:
        connection.execute(TABLES.encode())
    return dsn


@pytest.fixture(autouse=True)
async def owner(strict_dsn: str) -> AsyncIterator[Connection]:
    """Empties the job table and turns strict mode on. Yields an autocommit connection of the schema owner."""
    async with await AsyncConnection.connect(strict_dsn, autocommit=True) as connection:
        await connection.execute(b"TRUNCATE outbox.job; SELECT outbox.set_strict_mode('error')")
        yield connection


@pytest.fixture
async def app(strict_dsn: str) -> AsyncIterator[Connection]:
    """An autocommit connection that has only the role outbox_producer, to a database in strict mode."""
    async with await AsyncConnection.connect(strict_dsn, user="schema_producer", autocommit=True) as connection:
        yield connection


async def commit(connection: Connection, statements: list[str]) -> None:
    async with connection.transaction():
        for statement in statements:
            await connection.execute(statement.encode())


async def copy_jobs(connection: Connection) -> None:
    async with connection.cursor().copy(b"COPY outbox.job (topic, entity_key, payload) FROM STDIN") as copy:
        for n in range(3):
            await copy.write_row(("order.paid", f"order-{n}", "{}"))


@pytest.mark.parametrize("statements", CORRECT.values(), ids=CORRECT)
async def test_correct_transaction_is_accepted(app: Connection, statements: list[str]) -> None:
    await commit(app, statements)


@pytest.mark.parametrize(("rule", "statements"), MISTAKES.values(), ids=MISTAKES)
async def test_mistake_is_rejected_with_its_rule(
    app: Connection, owner: Connection, rule: str, statements: list[str]
) -> None:
    with pytest.raises(errors.CheckViolation, match=rf'strict mode \({rule}\): .*"order.paid"') as caught:
        await commit(app, statements)
    assert caught.value.diag.constraint_name == rule
    assert await value(owner, "SELECT count(*) FROM outbox.job") == 0


@pytest.mark.parametrize(("rule", "statements"), [MISTAKES[name] for name in ("alone", "object")])
async def test_warn_mode_warns_once_and_commits(
    app: Connection, owner: Connection, rule: str, statements: list[str]
) -> None:
    await owner.execute(b"SELECT outbox.set_strict_mode('warn')")
    notices: list[tuple[str | None, str | None]] = []
    app.add_notice_handler(lambda notice: notices.append((notice.severity_nonlocalized, notice.constraint_name)))
    await commit(app, statements)
    assert notices == [("WARNING", rule)]
    assert await column(owner, "SELECT destination FROM outbox.job ORDER BY 1") == ["billing", "search"]


@pytest.mark.parametrize(
    "payload", ['"text"', '"[draft] title"', '"{name}"', '"42"', '"\\u0000"', f'"{"[" * 99999}"'], ids=len
)
async def test_string_payload_without_a_json_object_or_array_is_accepted(app: Connection, payload: str) -> None:
    await commit(app, [WRITE, JOB.replace("{}", payload)])


async def test_copy_is_checked_like_an_insert(app: Connection) -> None:
    async with app.transaction():
        await app.execute(WRITE.encode())
        await copy_jobs(app)
    with pytest.raises(errors.CheckViolation, match="job_without_write"):
        await copy_jobs(app)


@pytest.mark.parametrize("earlier", [[WRITE, KEYED], [SKIP, JOB], [JOB, WRITE]])
async def test_earlier_transaction_of_the_session_does_not_hide_a_mistake(app: Connection, earlier: list[str]) -> None:
    await commit(app, earlier)
    with pytest.raises(errors.CheckViolation, match="job_without_write"):
        await app.execute(JOB.encode())


async def test_serializable_transactions_do_not_conflict_through_the_checks(app: Connection, strict_dsn: str) -> None:
    async with await AsyncConnection.connect(strict_dsn, autocommit=True) as other:
        for statement in ("BEGIN ISOLATION LEVEL SERIALIZABLE", JOB, "INSERT INTO payments VALUES (1)", "COMMIT"):
            await app.execute(statement.encode())
            await other.execute(statement.encode())


async def test_pending_check_does_not_block_truncating_the_job_table(owner: Connection) -> None:
    await commit(owner, [JOB, "TRUNCATE outbox.job", WRITE])


async def test_turning_the_mode_off_removes_its_trigger(app: Connection, owner: Connection) -> None:
    await owner.execute(b"SELECT outbox.set_strict_mode('off')")
    await commit(app, [KEYED, TWICE])
    assert await value(owner, "SELECT count(*) FROM pg_trigger WHERE tgname = 'job_strict_mode'") == 0


async def test_setting_the_current_mode_does_not_wait_for_producers(app: Connection, owner: Connection) -> None:
    async with app.transaction(), asyncio.timeout(WAIT_TIMEOUT_S):
        await commit(app, [WRITE, KEYED])
        assert await value(owner, "SELECT outbox.set_strict_mode('error')") == "error"


async def test_turning_the_mode_on_does_not_count_as_a_write(owner: Connection) -> None:
    await owner.execute(b"SELECT outbox.set_strict_mode('off')")
    with pytest.raises(errors.CheckViolation, match="job_without_write"):
        await commit(owner, ["SELECT outbox.set_strict_mode('error')", KEYED])


async def test_many_inserts_read_the_locks_once(owner: Connection) -> None:
    bulk = "INSERT INTO outbox.job (topic, entity_key, payload) SELECT 'a', n, '{}' FROM generate_series(1, 50) n"
    async with owner.transaction(force_rollback=True):
        await owner.execute(COUNT_LOCK_READS.encode())
        await commit(owner, [bulk, bulk, KEYED, WRITE, IMMEDIATE])
        assert await value(owner, "SELECT current_setting('test.reads')") == "x"


async def test_each_transaction_of_a_procedure_is_checked(app: Connection, owner: Connection) -> None:
    with pytest.raises(errors.CheckViolation, match="job_without_write"):
        await app.execute(f"DO $$ BEGIN {JOB}; {WRITE}; COMMIT; {JOB}; COMMIT; {WRITE}; END $$".encode())
    assert await value(owner, "SELECT count(*) FROM outbox.job WHERE destination = 'billing'") == 1


async def test_prepared_transaction_is_checked_when_it_is_prepared(app: Connection) -> None:
    await app.execute(f"BEGIN; {JOB}; {WRITE}; PREPARE TRANSACTION 'correct'".encode())
    await app.execute(b"COMMIT PREPARED 'correct'")
    with pytest.raises(errors.CheckViolation, match="job_without_write"):
        await app.execute(f"BEGIN; {JOB}; PREPARE TRANSACTION 'alone'".encode())


@pytest.mark.needs("pgbouncer")
async def test_pooled_clients_do_not_affect_each_other(owner: Connection, strict_dsn: str, sandbox: Sandbox) -> None:
    with pgbouncer(sandbox, strict_dsn, further="default_pool_size = 1\n") as pooled:
        for statements in ([WRITE, KEYED], [SKIP, JOB], [JOB, IMMEDIATE, WRITE]):
            async with connected(pooled) as one, connected(pooled) as other:
                await commit(one, statements)
                with pytest.raises(errors.CheckViolation, match="job_without_write"):
                    await other.execute(JOB.encode())
    assert await value(owner, "SELECT count(*) FROM outbox.job WHERE destination = 'billing'") == 3


async def test_documented_statements_insert_a_job_alone(owner: Connection) -> None:
    for name in ("on", "skip"):
        await owner.execute(snippet("docs/produce/strict-mode.md", name).encode())
    assert await column(owner, "SELECT DISTINCT topic FROM outbox.job") == ["report.requested"]


async def test_upgrade_replaces_the_statement_trigger_of_the_mode(new_database: str) -> None:
    await migrate(new_database, load_migrations()[:89])
    async with connected(new_database) as owner:
        await owner.execute(
            b"INSERT INTO outbox.current_strict_mode (mode) VALUES ('error');"
            b"CREATE TRIGGER job_strict_mode AFTER INSERT ON outbox.job REFERENCING NEW TABLE AS inserted"
            b" FOR EACH STATEMENT EXECUTE FUNCTION outbox.strict_check_insert()"
        )
        await migrate(new_database)
        with pytest.raises(errors.CheckViolation, match="payload_encoded_twice"):
            await owner.execute(TWICE.encode())


async def test_schema_only_dump_leaves_the_mode_off_until_it_is_set_again(
    strict_dsn: str, postgres: Postgres, new_database: str, tmp_path: Path
) -> None:
    dump(postgres, strict_dsn, tmp_path / "dump", "--schema-only")
    restore(postgres, tmp_path / "dump", new_database)
    await migrate(new_database)
    async with connected(new_database) as loaded:
        plan = await column(loaded, f"EXPLAIN ANALYZE {KEYED}")
        assert [line.partition(":")[0] for line in plan if line.startswith("Trigger")] == ["Trigger job_route"]
        await loaded.execute(b"SELECT outbox.set_strict_mode('error')")
        with pytest.raises(errors.CheckViolation, match="job_without_write"):
            await loaded.execute(KEYED.encode())


@pytest.mark.parametrize("options", [[], ["--inserts"]])
async def test_restored_jobs_are_not_checked(
    owner: Connection, strict_dsn: str, postgres: Postgres, tmp_path: Path, options: list[str]
) -> None:
    await commit(owner, [SKIP, KEYED, TWICE])
    dump(postgres, strict_dsn, tmp_path / "dump", "--data-only", "--table=outbox.job", *options)
    await owner.execute(b"TRUNCATE outbox.job")
    restore(postgres, tmp_path / "dump", strict_dsn)
    assert await value(owner, "SELECT count(*) FROM outbox.job") == 4


async def test_dump_without_the_mode_can_replace_a_database_in_strict_mode(
    postgres: Postgres, copy: str, tmp_path: Path
) -> None:
    dump(postgres, copy, tmp_path / "dump")
    async with connected(copy) as staging:
        await staging.execute(b"SELECT outbox.set_strict_mode('error')")
        restore(postgres, tmp_path / "dump", copy, "--clean")
        await staging.execute(KEYED.encode())


async def test_job_with_its_own_creation_time_is_checked(owner: Connection) -> None:
    with pytest.raises(errors.CheckViolation, match="job_without_write"):
        await owner.execute(b"INSERT INTO outbox.job (topic, payload, created_at) VALUES ('t', '1', clock_timestamp())")


async def test_timer_and_snapshot_jobs_are_not_checked(owner: Connection) -> None:
    await owner.execute(b"SELECT outbox.schedule('order.late', 'twice', now(), to_json('{}'::text), 'order-1')")
    assert await value(owner, "SELECT outbox.fire_timers(ARRAY(SELECT ctid FROM outbox.timer WHERE name = 'twice'))")
    assert await value(owner, "SELECT outbox.capture_snapshot(ROW(7)::captured)")


async def test_copies_of_a_routed_job_are_not_checked(owner: Connection) -> None:
    """The job is routed in its own transaction, so only the calling function identifies its copy as the relay's."""
    async with owner.transaction(force_rollback=True):
        await commit(owner, ["UPDATE outbox.destination SET topics = '{}'", SKIP, TWICE, SKIP.replace("= on", "= off")])
        await owner.execute(b"UPDATE outbox.destination SET topics = '{*}'")
        await owner.execute(b"SELECT outbox.route_unrouted(ARRAY(SELECT id FROM outbox.job))")
        assert await value(owner, "SELECT count(*) FROM outbox.job") == 2


async def test_producer_cannot_change_the_mode(app: Connection) -> None:
    with pytest.raises(errors.InsufficientPrivilege):
        await app.execute(b"SELECT outbox.set_strict_mode('off')")


@pytest.mark.parametrize("mode", ["on", None])
async def test_unknown_mode_is_rejected(owner: Connection, mode: str | None) -> None:
    with pytest.raises(errors.InvalidParameterValue, match="use 'error', 'warn' or 'off'"):
        await value(owner, "SELECT outbox.set_strict_mode(%s)", mode)


async def test_every_function_that_inserts_the_relays_jobs_is_exempt(owner: Connection) -> None:
    inserting = await column(owner, r"SELECT proname::text FROM pg_proc WHERE prosrc ~ 'INSERT INTO outbox\.job\M'")
    source = await value(owner, "SELECT prosrc FROM pg_proc WHERE proname = 'strict_check_insert'")
    exempt = re.findall(r"\w+", source.partition("callers ~")[2].partition("OR outbox")[0])
    # outbox.prepare_capture contains the source of outbox_capture.write. outbox.check_policies rolls its job back.
    assert set(inserting) - set(exempt) == {"check_policies", "enqueue_ordered", "prepare_capture"}
