"""Follows docs/produce/node.md in a new Node.js application, whose database user cannot create roles.

micromamba installs Node.js, and npm installs the libraries.
"""

import os
from datetime import datetime
from pathlib import Path

import psycopg
import pytest
from psycopg.conninfo import make_conninfo

from relay.database.connection.pool import Database
from relay.database.schema.diff import diff_schema
from tests.release.languages.node_app import PAGE, NodeApp
from tests.release.languages.time_zones import DEADLINE, deadlines
from tests.support.doc_examples.producers import TRACEPARENT, jobs
from tests.support.git import git
from tests.support.markdown import snippet, table
from tests.support.postgres import Postgres
from tests.support.repository import ROOT

# The timeout is long because the first test installs Node.js and the npm packages.
pytestmark = pytest.mark.timeout(600)

ORDERS = "CREATE TABLE orders (id bigint PRIMARY KEY, status text NOT NULL)"
JOB = "INSERT INTO outbox.job (topic, payload) VALUES ('order.paid', '{}')"
MIGRATE = {
    "prisma": "npx prisma migration plan --name orders && npx prisma db migrate",
    "drizzle": "npx drizzle-kit migrate",
    "knex": "npx knex migrate:latest",
    "typeorm": "npx typeorm migration:run -d data-source.js",
    "kysely": "node kysely-migrate.js",
}


@pytest.fixture
def app(server: Postgres, tmp_path: Path) -> NodeApp:
    return NodeApp(tmp_path / "shop", make_conninfo(server.dsn("shop"), user="owner")).create()


@pytest.fixture(scope="module")
def prisma_contract(tmp_path_factory: pytest.TempPathFactory) -> str:
    """The contract that Prisma's client needs. It is emitted only once, because the CLI is slow to start."""
    app = NodeApp(tmp_path_factory.mktemp("contract") / "shop", "host=127.0.0.1 port=1 user=none dbname=none").create()
    app.emit_prisma_contract()
    return (app.folder / "contract.json").read_text()


@pytest.fixture
def prisma_app(app: NodeApp, prisma_contract: str) -> NodeApp:
    """An application with a Prisma client, the outbox and the new order 42."""
    app.write("contract.json", prisma_contract)
    app.shell(snippet(PAGE, "prisma migration"))
    execute(app.dsn, ORDERS, "INSERT INTO orders VALUES (42, 'new')")
    return app


def execute(dsn: str, *statements: str) -> None:
    with psycopg.connect(dsn) as connection:
        for statement in statements:
            connection.execute(statement.encode())


def install_outbox(app: NodeApp, tool: str) -> None:
    if tool == "prisma":
        app.emit_prisma_contract()
    else:
        app.export_schema()
    migration = snippet(PAGE, f"{tool} migration")
    if tool in {"prisma", "drizzle"}:
        app.shell(migration)
    else:
        app.write("migrations/1_outbox.js", migration)
    app.shell(MIGRATE[tool])


def test_guide_yields_an_application_whose_tests_pass(app: NodeApp) -> None:
    revision = git(ROOT, "rev-parse", "HEAD").decode().strip()
    app.shell(snippet(PAGE, "install"), variables={"REPOSITORY": f"file://localhost{ROOT}", "REVISION": revision})
    # uv needs this machine's settings to reach the package index.
    uv = {**os.environ, "UV_PYTHON_DOWNLOADS": "never", "UV_CACHE_DIR": str(app.folder.with_name("uv"))}
    app.shell(snippet(PAGE, "export"), variables=uv)
    app.shell(f"{snippet(PAGE, 'drizzle migration')}{MIGRATE['drizzle']}")
    execute(app.dsn, ORDERS)
    app.write("enqueue.test.js", snippet(PAGE, "enqueue test"))
    app.write("delivery.test.js", snippet(PAGE, "delivery test"))
    assert "Tests  2 passed (2)" in app.shell("npx vitest run", variables=uv)


def test_delivery_test_passes_again_in_the_same_database(app: NodeApp) -> None:
    install_outbox(app, "knex")
    execute(app.dsn, ORDERS)
    app.write("delivery.test.js", snippet(PAGE, "delivery test"))
    assert app.shell("npx vitest run; npx vitest run").count("Tests  1 passed (1)") == 2


def test_enqueue_test_fails_in_strict_mode_if_the_payload_is_encoded_twice(app: NodeApp) -> None:
    app.export_schema()
    app.replace("orders.js", "payload: { order_id: orderId, total }", "payload: JSON.stringify({ total })")
    app.write("enqueue.test.js", snippet(PAGE, "enqueue test"))
    assert "(payload_encoded_twice)" in app.shell("npx vitest run", succeeds=False)


@pytest.mark.parametrize("tool", MIGRATE)
async def test_migration_installs_the_unmodified_schema(app: NodeApp, tool: str) -> None:
    install_outbox(app, tool)
    async with Database(app.dsn, name="test") as database:
        assert await diff_schema(database) == []
    assert "nothing to do" in app.shell('RELAY_DATABASE_DSN="$DATABASE_URL" relay migrate')


def test_migration_succeeds_after_a_reset_and_keeps_the_jobs(app: NodeApp) -> None:
    install_outbox(app, "typeorm")
    capture = f"{ORDERS}; SELECT outbox.capture('orders')"
    execute(app.dsn, capture, JOB)
    app.shell("npx typeorm schema:drop -d data-source.js")
    app.shell(MIGRATE["typeorm"])
    execute(app.dsn, capture, "INSERT INTO orders VALUES (1, 'new')")
    assert [topic for _, topic, *_ in jobs(app.dsn)] == ["order.paid", "orders.created"]


def test_prisma_changes_a_table_and_keeps_the_jobs_and_the_capture(app: NodeApp) -> None:
    install_outbox(app, "prisma")
    execute(app.dsn, "SELECT outbox.capture('orders')", JOB)
    app.replace("contract.prisma", "status String", "status String\n  note String?")
    app.emit_prisma_contract()
    app.shell(f"{snippet(PAGE, 'prisma migration')}npx prisma db update && npx prisma db verify")
    execute(app.dsn, "INSERT INTO orders (id, status, note) VALUES (1, 'new', 'gift')")
    assert [topic for _, topic, *_ in jobs(app.dsn)] == ["order.paid", "orders.created"]


def test_table_says_which_libraries_need_json_stringify(prisma_app: NodeApp) -> None:
    prisma_app.shell("node payloads.js")
    intact = [topic for _, topic, _, payload, _ in jobs(prisma_app.dsn) if payload == '[{"order_id":42}]']
    assert intact == [f"{library}.{outcome}" for library, outcome, _ in table(PAGE, "library")]


@pytest.mark.parametrize(("traceparent", "deadline"), [(None, None), (TRACEPARENT, DEADLINE)])
def test_prisma_example_inserts_a_job(prisma_app: NodeApp, traceparent: str | None, deadline: datetime | None) -> None:
    execute(prisma_app.dsn, "SELECT outbox.set_strict_mode('error')")
    prisma_app.shell(f"node prisma-pay.js 42 {f'{traceparent} {deadline.isoformat()}' if deadline else ''}")
    [(_, *job)] = jobs(prisma_app.dsn)
    assert job == ["order.paid", "orders:42", '{"order_id":42,"total":"19.99"}', traceparent]
    assert deadlines(prisma_app.dsn) == {"order.paid": deadline}


def test_prisma_example_inserts_no_job_if_the_commit_fails(prisma_app: NodeApp) -> None:
    one_paid_order = "ALTER TABLE orders ADD CONSTRAINT one_paid_order UNIQUE (status) INITIALLY DEFERRED"
    execute(prisma_app.dsn, one_paid_order, "INSERT INTO orders VALUES (13, 'paid')")
    assert "one_paid_order" in prisma_app.shell("node prisma-pay.js 42", succeeds=False)
    assert jobs(prisma_app.dsn) == []


def test_every_library_but_prisma_sends_a_date_with_its_offset(prisma_app: NodeApp) -> None:
    prisma_app.shell(f"node dates.js {DEADLINE.isoformat()}")
    expected = {library: DEADLINE for library, *_ in table(PAGE, "library") if library != "Prisma"}
    assert deadlines(prisma_app.dsn) == expected


def test_knex_example_throws_the_error_of_strict_mode(app: NodeApp) -> None:
    install_outbox(app, "knex")
    execute(app.dsn, ORDERS, "INSERT INTO orders VALUES (42, 'new')", "SELECT outbox.set_strict_mode('error')")
    app.replace("orders.js", 'await trx("orders").where', 'await knex("orders").where')
    assert "(job_without_write)" in app.shell("node knex-pay.js", succeeds=False)


@pytest.mark.parametrize(
    ("old", "new"),
    [("await tx\n      .insert(jobs)", "await db\n      .insert(jobs)"), ("await tx.update", "await db.update")],
    ids=["job", "order"],
)
def test_strict_mode_rejects_a_drizzle_transaction_that_uses_db_instead_of_tx(app: NodeApp, old: str, new: str) -> None:
    install_outbox(app, "knex")
    execute(app.dsn, ORDERS, "INSERT INTO orders VALUES (42, 'new')")
    app.replace("orders.js", old, new)
    app.shell("node drizzle-pay.js")  # Nothing else reports the mistake.
    execute(app.dsn, "SELECT outbox.set_strict_mode('error')")
    assert "(job_without_write)" in app.shell("node drizzle-pay.js", succeeds=False)
    assert len(jobs(app.dsn)) == 1
