"""Detection of database problems that affect delivery although the schema version and privileges are correct."""

from collections.abc import AsyncIterator

import pytest
from psycopg import AsyncConnection, sql
from psycopg.conninfo import make_conninfo

from relay.database.connection.pipeline import PipelineExecutor
from relay.database.connection.pool import Database, Transaction
from relay.database.schema.migration import SchemaComparison
from relay.database.schema.problems import Problem, add_problems, catalog_problems, sequence_problems
from relay.database.statements import SQL
from relay.operator.findings.diagnosis import precheck_statement
from relay.operator.findings.facts import ExpectedConfig
from relay.operator.restore.advance_ids import advance_ids
from tests.integration.schema.migrating import relay
from tests.support.moves import move_jobs
from tests.support.postgres import Postgres
from tests.support.queries import Connection
from tests.support.schema.rows import connected, insert

RLS = "ALTER TABLE outbox.job ENABLE ROW LEVEL SECURITY"
FOREIGN = (
    "CREATE EXTENSION file_fdw; CREATE SERVER f FOREIGN DATA WRAPPER file_fdw;"
    " CREATE FOREIGN TABLE outbox.{} () SERVER f OPTIONS (filename '/dev/null')"
)
ALL = "CREATE POLICY every ON outbox.job TO outbox_relay USING (true)"
EACH = "; ".join(
    f"CREATE POLICY may_{command} ON outbox.job FOR {command} TO outbox_relay USING (true)"
    for command in ("SELECT", "UPDATE", "DELETE")
)

FATAL = [
    (RLS, "row-level security hides rows of outbox.job from this user"),
    (f"{RLS}; CREATE POLICY few ON outbox.job TO outbox_relay USING (priority > 0)", "hides rows of outbox.job"),
    (f"{RLS}; CREATE POLICY look ON outbox.job FOR SELECT TO outbox_relay USING (true)", "hides rows of outbox.job"),
    (f"{RLS}; {ALL}; CREATE POLICY not_all ON outbox.job AS RESTRICTIVE USING (id > 9)", "hides rows of outbox.job"),
    (f"{RLS}; CREATE POLICY other ON outbox.job TO outbox_reader USING (true)", "hides rows of outbox.job"),
    ("ALTER TABLE outbox.attempt ENABLE ROW LEVEL SECURITY", "hides rows of outbox.attempt"),
    ("CREATE RULE lost AS ON UPDATE TO outbox.job DO INSTEAD NOTHING", "DROP RULE lost ON outbox.job"),
    ("CREATE TABLE public.child () INHERITS (outbox.job)", "ALTER TABLE public.child NO INHERIT outbox.job"),
    ("DROP TABLE outbox.sample", "table outbox.sample is missing, though its migration is recorded"),
    ("DROP TABLE outbox.sample; CREATE VIEW outbox.sample AS SELECT 1", "outbox.sample is a view, not a table"),
    (f"DROP TABLE outbox.sample; {FOREIGN.format('sample')}", "outbox.sample is a foreign table, not a table"),
]
NON_FATAL = [
    (f"{RLS}; {ALL}", "producers can insert only rows that a policy allows"),
    (f"{RLS}; {EACH}", "producers can insert only rows that a policy allows"),
    ("ALTER TABLE outbox.job DISABLE TRIGGER job_is_valid", "ALTER TABLE outbox.job ENABLE TRIGGER job_is_valid"),
    ("ALTER TABLE outbox.job DISABLE TRIGGER job_route", "ALTER TABLE outbox.job ENABLE TRIGGER job_route"),
    ("ALTER TABLE outbox.job ENABLE REPLICA TRIGGER job_route", "trigger job_route of outbox.job does not fire"),
    ("ALTER TABLE outbox.job DISABLE TRIGGER USER", "trigger job_route of outbox.job does not fire"),
    (
        "ALTER DATABASE obstacles SET default_transaction_read_only = on",
        (
            "to allow writes, run ALTER DATABASE obstacles RESET default_transaction_read_only (in a read-only "
            "session, first run SET default_transaction_read_only = off)"
        ),
    ),
    (
        "ALTER ROLE schema_producer SET default_transaction_read_only = on",
        "to allow writes, run ALTER ROLE schema_producer RESET default_transaction_read_only",
    ),
    *(
        (
            f"ALTER ROLE schema_producer SET default_transaction_read_only = '{spelling}'",
            "a producer role's new sessions",
        )
        for spelling in ("ON", "True", "t", "y")
    ),
]
NOTHING = "CREATE FUNCTION {}() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'"
DROPS_JOBS = [
    "ALTER TABLE outbox.job SET UNLOGGED",
    "CREATE UNIQUE INDEX ON outbox.job (idempotency_key)",
    'CREATE UNIQUE INDEX "only once" ON outbox.job (lower(idempotency_key)) INCLUDE (id) WHERE holds_lane',
    "CREATE UNIQUE INDEX ON outbox.job (destination, idempotency_key)",
    "ALTER TABLE outbox.job ADD UNIQUE (topic, entity_key) DEFERRABLE",
    "ALTER TABLE outbox.job ADD EXCLUDE USING hash (idempotency_key WITH =)",
    (
        f'{NOTHING.format("outbox.skip")}; CREATE TRIGGER "Skip" BEFORE INSERT OR UPDATE ON outbox.job'
        " FOR EACH ROW EXECUTE FUNCTION outbox.skip()"
    ),
    (
        "CREATE TABLE public.orders (key text PRIMARY KEY);"
        " ALTER TABLE outbox.job ADD FOREIGN KEY (entity_key) REFERENCES public.orders ON DELETE CASCADE"
    ),
]
HARMLESS = [
    "CREATE INDEX ON outbox.job (idempotency_key)",
    "CREATE UNIQUE INDEX ON outbox.job (topic, id)",
    (
        f"{NOTHING.format('public.audit')}; CREATE TRIGGER audit AFTER INSERT ON outbox.job"
        " FOR EACH ROW EXECUTE FUNCTION public.audit()"
    ),
    "ALTER TABLE outbox.job ENABLE ALWAYS TRIGGER job_route",
    "ALTER TABLE outbox.job FORCE ROW LEVEL SECURITY",
    "CREATE TABLE public.other (LIKE outbox.job)",
    "ALTER ROLE schema_relay SET default_transaction_read_only = on",
]
UP_TO_DATE = SchemaComparison("same", "the schema is right", usable=True)


@pytest.fixture(scope="module")
async def migrated_connection(postgres: Postgres, template: str) -> AsyncIterator[Connection]:
    """A connection to a migrated database. The tests roll back their changes."""
    async with await AsyncConnection.connect(postgres.create_database("obstacles", template=template)) as connection:
        yield connection
        await connection.rollback()


async def found(connection: Connection, change: str) -> list[Problem]:
    """Applies `change`, returns the problems detected with the relay's role, and rolls back."""
    await connection.execute(change.encode())
    await connection.execute(SQL["catalog_settings"])
    await connection.execute("SET LOCAL ROLE schema_relay")
    problems = await catalog_problems(Transaction(PipelineExecutor(connection)))
    await connection.rollback()
    return problems


@pytest.mark.parametrize(("change", "expected"), FATAL, ids=[change[:60] for change, _ in FATAL])
async def test_fatal_problem_is_listed_first(migrated_connection: Connection, change: str, expected: str) -> None:
    first, *_ = await found(migrated_connection, change)
    assert expected in first.message
    assert first.is_fatal


@pytest.mark.parametrize(("change", "expected"), NON_FATAL, ids=[change[:60] for change, _ in NON_FATAL])
async def test_problem_that_affects_only_producers_is_not_fatal(
    migrated_connection: Connection, change: str, expected: str
) -> None:
    problems = await found(migrated_connection, change)
    assert any(expected in each.message for each in problems)
    assert not any(each.is_fatal for each in problems)


@pytest.mark.parametrize("change", DROPS_JOBS)
async def test_change_that_can_lose_jobs_is_an_error_that_the_suggested_statement_fixes(
    migrated_connection: Connection, change: str
) -> None:
    [problem] = await found(migrated_connection, change)
    assert (problem.is_error, problem.is_fatal) == (True, False)
    remedy = problem.message.partition(": ")[2].partition(";")[0]
    assert "DROP INDEX outbox" not in remedy, "it would lock out the producers"
    # Remove CONCURRENTLY, because DROP INDEX CONCURRENTLY cannot run inside the test's transaction.
    assert await found(migrated_connection, f"{change}; {remedy.replace(' CONCURRENTLY', '')}") == []


@pytest.mark.parametrize("change", HARMLESS)
async def test_harmless_schema_change_is_not_reported(migrated_connection: Connection, change: str) -> None:
    assert await found(migrated_connection, change) == []


async def test_row_level_security_is_only_a_warning_for_the_table_owner(migrated_connection: Connection) -> None:
    await migrated_connection.execute(RLS.encode())
    [policies] = await catalog_problems(Transaction(PipelineExecutor(migrated_connection)))
    await migrated_connection.rollback()
    assert (policies.is_fatal, policies.is_error) == (False, False)


async def sequence_messages(dsn: str) -> list[str]:
    """Returns the messages of the sequence problems that are detected with the relay's role."""
    async with (
        Database(dsn.replace("postgres@", "schema_relay@"), name="obstacles") as connections,
        connections.transaction() as transaction,
    ):
        return [each.message for each in await sequence_problems(transaction)]


async def test_advance_ids_repairs_a_reset_job_id_sequence(copy: str) -> None:
    async with connected(copy) as connection:
        for _ in range(3):
            await insert(connection)
        assert await sequence_messages(copy) == []
        await connection.execute("SELECT setval('outbox.job_id_seq', 3, false)")
        [message] = await sequence_messages(copy)
        assert "outbox.job would reuse id 3, though ids up to 3 were used" in message
        assert message.endswith("run `relay advance-ids`")
        async with Database(copy.replace("postgres@", "schema_relay@"), name="operator") as connections:
            advanced = await advance_ids(connections, past=None, actor="me", why=None)
        assert await sequence_messages(copy) == []
        assert await insert(connection) == advanced.to_id + 1


async def test_sequence_check_counts_ids_reserved_by_a_running_backfill_as_used(copy: str) -> None:
    async with connected(copy) as connection:
        await connection.execute(
            "INSERT INTO outbox.backfill (destination, source, next_id, last_id) VALUES ('new', 'old', 5, 9)"
        )
        [message] = await sequence_messages(copy)
        assert "ids up to 9 were used" in message
        await connection.execute("UPDATE outbox.backfill SET ended_at = now()")
        assert await sequence_messages(copy) == []


async def test_sequence_check_counts_positions_as_used(copy: str) -> None:
    async with connected(copy) as connection:
        job_id = await insert(connection, entity_key="a")
        [position] = await move_jobs(connection, job_id)
        await connection.execute("SELECT setval('outbox.job_id_seq', %s)", [job_id])
    [message] = await sequence_messages(copy)
    assert f"ids up to {position} were used" in message


async def test_sequence_check_counts_job_ids_in_the_audit_log_as_used(copy: str) -> None:
    async with connected(copy) as connection:
        await connection.execute("INSERT INTO outbox.operation (actor, verb, job_id) VALUES ('me', 'cancel', 7)")
    [message] = await sequence_messages(copy)
    assert "outbox.job would reuse id 1, though ids up to 7 were used" in message


async def test_sequence_check_covers_the_operation_id_sequence(copy: str) -> None:
    async with connected(copy) as connection:
        await connection.execute("INSERT INTO outbox.operation (actor, verb) VALUES ('me', 'sync')")
        await connection.execute("ALTER TABLE outbox.operation ALTER id RESTART")
    [message] = await sequence_messages(copy)
    assert "outbox.operation would reuse id 1," in message


@pytest.mark.parametrize(
    "change", [RLS, "ALTER TABLE outbox.job ALTER id RESTART"], ids=["hidden rows", "ids given again"]
)
async def test_fatal_problem_makes_the_schema_unusable(copy: str, change: str) -> None:
    async with connected(copy) as connection:
        await insert(connection)
        await connection.execute(change.encode())
    async with (
        Database(copy.replace("postgres@", "schema_relay@"), name="obstacles") as connections,
        connections.transaction() as transaction,
    ):
        found = await add_problems(UP_TO_DATE, transaction)
    assert not found.usable
    assert "outbox.job" in found.message


@pytest.mark.parametrize("change", [RLS, "ALTER TABLE outbox.job ALTER id RESTART"])
async def test_relay_run_exits_4_on_a_fatal_schema_problem(copy: str, change: str) -> None:
    async with connected(copy) as connection:
        await insert(connection)
        await connection.execute(change.encode())
    done = relay(copy.replace("postgres@", "schema_relay@"), "run")
    assert (done.returncode, done.stdout) == (4, "")
    assert "outbox.job" in done.stderr.splitlines()[-1]


async def test_check_reports_a_missing_table_and_suggests_check_schema(copy: str) -> None:
    async with connected(copy) as connection:
        await connection.execute("DROP TABLE outbox.sample")
    plain, schema = relay(copy, "check"), relay(copy, "check", "--schema")
    assert (plain.returncode, schema.returncode) == (1, 1)
    assert "table outbox.sample is missing, though its migration is recorded: " in plain.stdout
    assert "list the missing objects with `relay check --schema`" in plain.stdout
    assert "table sample is missing" in schema.stdout


async def test_suggested_drop_rule_statement_quotes_the_rule_name(migrated_connection: Connection) -> None:
    name = sql.Identifier("x; DROP TABLE outbox.job")
    await migrated_connection.execute(
        sql.SQL("CREATE RULE {} AS ON DELETE TO outbox.job DO INSTEAD NOTHING").format(name)
    )
    [rule, *_] = await catalog_problems(Transaction(PipelineExecutor(migrated_connection)))
    await migrated_connection.rollback()
    assert 'DROP RULE "x; DROP TABLE outbox.job" ON outbox.job' in rule.message


async def test_precheck_detects_row_level_security_that_hides_all_jobs(copy: str) -> None:
    async with connected(copy) as owner, Database(make_conninfo(copy, user="schema_relay"), name="visit") as visitor:
        assert await visitor.fetch(*precheck_statement(ExpectedConfig({}, 0))) == [(False,)]
        await owner.execute("ALTER TABLE outbox.job ENABLE ROW LEVEL SECURITY")
        assert await visitor.fetch(*precheck_statement(ExpectedConfig({}, 0))) == [(True,)]
