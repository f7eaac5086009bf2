"""The pytest plugin `relay.testing`, and the examples in docs/produce/testing.md."""

import asyncio
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import psycopg
import pytest
from psycopg.conninfo import conninfo_to_dict

import outbox_receiver
from relay.database.schema.migrate import migrate
from tests.support.markdown import blocks, snippet
from tests.support.postgres import Postgres
from tests.support.queries import SMALL_IDS_SQL
from tests.support.schema.captured import documented_capture
from tests.support.waiting import eventually_sync
from tests.system.testing.application import run_pytest

if TYPE_CHECKING:
    from relay.testing import Outbox

pytest_plugins = ["relay.testing"]

INSERT = b"INSERT INTO outbox.job (topic, payload, max_attempts) VALUES ('order.paid', '{}', 1)"
KEYED = b"INSERT INTO outbox.job (topic, payload, idempotency_key) VALUES ('order.paid', '{}', 'order-42')"
TIMER = b"SELECT outbox.schedule('reminder', %s, now() + %s::interval, '[1]', tenant => %s)"
PASSWORD = "p%40ss-of-the-ci"
STRICT = snippet("docs/produce/strict-mode.md", "pytest")
LONE_JOB = """
def test_a_lone_job_is_rejected(outbox, outbox_dsn):
    with pytest.raises(psycopg.IntegrityError, match="job_without_write"), psycopg.connect(outbox_dsn) as connection:
        connection.execute("INSERT INTO outbox.job (topic, payload) VALUES ('order.paid', '{}')")
"""
PARALLEL = """
import os

import psycopg
import pytest

pytestmark = pytest.mark.parametrize("number", range(6))
DSN = os.environ["TEST_DATABASE"].replace("+psycopg", "")
INSERT = "INSERT INTO outbox.job (topic, entity_key, payload) VALUES ('order.paid', %s, '{}')"


def test_only_its_own_events_arrive(outbox, number):
    outbox.fail_next(500)
    with psycopg.connect(DSN) as connection:
        connection.cursor().executemany(INSERT, [[f"order-{number}"]] * 3)
    arrived = [outbox.delivered("order.paid") for _ in range(3)]
    assert [(each.entity_key, each.attempt) for each in arrived] == [(f"order-{number}", n) for n in (2, 1, 1)]
    outbox.nothing_waits()
"""
TENANTS = """
import pytest

INSERT = "INSERT INTO outbox.job (tenant, topic, entity_key, payload) VALUES (%s, %s, 'order-1', '{}')"


@pytest.fixture(autouse=True)
def application(outbox, outbox_dsn):
    outbox.timeout_s = 60
    with psycopg.connect(outbox_dsn, autocommit=True) as connection:
        yield connection


def test_the_application_adds_an_endpoint(outbox, application):
    assert application.execute("SELECT FROM outbox.endpoint").fetchall() == []
    application.execute("SELECT outbox.add_endpoint('Zoë/1', %s)", [outbox.endpoint_url("Zoë/1")])
    application.cursor().executemany(INSERT, [("Zoë/1", each) for each in ("order.shipped", "internal", "order.paid")])
    assert [(each.topic, each.sequence) for each in outbox.received_by("Zoë/1")] == [
        ("order.shipped", None), ("order.paid", None)
    ]


def test_the_catalogue_is_back_after_a_truncation(outbox, application):
    application.execute("TRUNCATE outbox.topic")
    application.execute("TRUNCATE outbox.endpoint_setting")
    for _ in range(2):
        outbox.add_endpoint("acme", ["order.shipped"])
    application.cursor().executemany(INSERT, [("acme", "order.paid"), ("acme", "order.shipped")])
    assert [(each.topic, each.signature) for each in outbox.received_by("acme")] == [("order.shipped", "valid")] * 2


def test_an_unknown_topic_is_explained(outbox):
    with pytest.raises(pytest.fail.Exception, match="topics: 'internal' matches no topic of the catalogue"):
        outbox.add_endpoint("acme", ["internal"])
"""
MIRRORED = """
import psycopg
import pytest


@pytest.fixture(scope="session")
def outbox_destinations():
    put, delete = ({"method": method, "path": "/{entity_id}"} for method in ("PUT", "DELETE"))
    requests = {"pages.*": put, "pages.updated": {"method": "PUT", "query": {"a": 1}}, "pages.deleted": delete}
    return {"search": {"topics": ["pages.*"], "requests": requests}}


def test_a_deleted_page_leaves_the_index(outbox, outbox_dsn):
    with psycopg.connect(outbox_dsn) as connection:
        connection.execute("INSERT INTO pages (slug) VALUES ('home')")
        connection.execute("DELETE FROM pages WHERE slug = 'home'")
    event = outbox.delivered("pages.deleted")
    assert (event.method, event.path) == ("DELETE", "/search/home")
"""
FORWARDED = """

def test_a_receiver_gets_the_method_and_the_path(outbox, outbox_dsn):
    import http.server
    import threading

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_PUT(self):
            self.rfile.read(int(self.headers["Content-Length"]))
            self.send_response(201 if self.path in ("/docs/a%2Fb?refresh=1", "/docs?refresh=1&a=1") else 404)
            self.end_headers()

    server = http.server.HTTPServer(("127.0.0.1", 0), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    outbox.forward_to(f"http://127.0.0.1:{server.server_port}/docs?refresh=1")
    with psycopg.connect(outbox_dsn) as connection:
        connection.execute("INSERT INTO pages (slug) VALUES ('a/b')")
        connection.execute("INSERT INTO outbox.job (topic, payload) VALUES ('pages.updated', '{}')")
    assert outbox.delivered("pages.created").status == 201
    assert outbox.delivered("pages.updated").status == 201
"""
CLEAN = """

@pytest.fixture(autouse=True)
def clean():
    import psycopg

    with psycopg.connect(os.environ["TEST_DATABASE"].replace("+psycopg", "")) as connection:
        connection.execute("TRUNCATE outbox.job, outbox.destination RESTART IDENTITY")
"""


@pytest.fixture(scope="session")
def outbox_dsn(postgres: Postgres) -> str:
    """The DSN of a database without the outbox schema."""
    return postgres.create_database("application")


@pytest.fixture(scope="session")
def outbox_destinations() -> dict[str, object]:
    """The default destination, with a filter."""
    return {"test": {"topics": ["*"], "filter": {"path": "$.unwanted", "exists": False}}}


@pytest.fixture
def application(outbox: Outbox, outbox_dsn: str) -> Iterator[psycopg.Connection]:
    """A connection of the application under test."""
    outbox.timeout_s = 30.0
    with psycopg.connect(outbox_dsn, autocommit=True) as connection:
        yield connection


def next_test(outbox: Outbox) -> None:
    """Resets the plugin's state, as the `outbox` fixture does between two tests."""
    outbox.end()
    outbox.begin()


def test_documented_example_tests_pass(new_database: str, tmp_path: Path) -> None:
    for name, file in (("conftest", "conftest.py"), ("producer", "test_producer.py"), ("receiver", "test_receiver.py")):
        (tmp_path / file).write_text(snippet("docs/produce/testing.md", name))
    (tmp_path / "test_timers.py").write_text(snippet("docs/produce/testing.md", "timers"))
    for name, addition in (("conftest.py", STRICT), ("test_producer.py", f"import pytest\n{LONE_JOB}")):
        with (tmp_path / name).open("a") as module:
            module.write(addition)
    (tmp_path / "shop.py").write_text(blocks("docs/receive/flask.md", "python")[0])
    with psycopg.connect(new_database) as connection:
        connection.execute(outbox_receiver.SCHEMA.encode())
        connection.execute(snippet("docs/produce/README.md", "table").encode())
        connection.execute("CREATE TABLE payment (order_id bigint NOT NULL, total numeric NOT NULL)")
    parts = {key: str(value) for key, value in conninfo_to_dict(new_database).items()}
    libpq = {"PGHOST": parts["host"], "PGPORT": parts["port"], "PGUSER": parts["user"], "PGDATABASE": parts["dbname"]}
    printed = run_pytest(tmp_path, TEST_DATABASE=new_database, **libpq)
    assert printed.splitlines()[-1].startswith("5 passed"), printed


@pytest.mark.long
@pytest.mark.parametrize(("database_mode", "test_mode"), [("off", "error"), ("error", "warn"), ("error", "off")])
def test_the_databases_strict_mode_is_restored_after_a_test(
    outbox: Outbox, application: psycopg.Connection, database_mode: str, test_mode: str
) -> None:
    application.execute("SELECT outbox.set_strict_mode(%s)", [database_mode])
    outbox.end()
    outbox.begin(test_mode)
    with application.transaction():  # a fixture that outlives the test
        application.execute("LOCK outbox.job IN ROW EXCLUSIVE MODE")
        outbox.end()
    outbox.begin()
    try:
        application.execute(INSERT)
    except psycopg.IntegrityError:
        mode = "error"
    else:
        mode = "off"
    application.execute("SELECT outbox.set_strict_mode('off')")
    assert mode == database_mode


@pytest.mark.long
def test_documented_tenant_examples_pass_and_leave_no_endpoints_for_the_next_test(
    new_database: str, tmp_path: Path
) -> None:
    conftest, catalogue, tests = (snippet("docs/produce/testing.md", n) for n in ("conftest", "catalogue", "tenants"))
    (tmp_path / "conftest.py").write_text(conftest + catalogue)
    (tmp_path / "test_strict_tenants.py").write_text(f"import pytest\n{STRICT}{tests}")
    (tmp_path / "test_tenants.py").write_text(tests + TENANTS)
    printed = run_pytest(tmp_path, TEST_DATABASE=new_database)
    assert printed.splitlines()[-1].startswith("5 passed"), printed


@pytest.mark.long
def test_plugin_records_and_forwards_the_method_and_path_of_put_and_delete_requests(
    new_database: str, tmp_path: Path
) -> None:
    asyncio.run(migrate(new_database))
    with psycopg.connect(new_database) as connection:
        connection.execute("CREATE TABLE pages (slug text PRIMARY KEY)")
        connection.execute(documented_capture("docs/produce/mirroring.md", "destination"))
    (tmp_path / "conftest.py").write_text(snippet("docs/produce/testing.md", "conftest"))
    (tmp_path / "test_pages.py").write_text(MIRRORED + FORWARDED)
    printed = run_pytest(tmp_path, TEST_DATABASE=new_database)
    assert printed.splitlines()[-1].startswith("2 passed"), printed


@pytest.mark.long
def test_add_endpoint_without_the_outbox_endpoints_fixture_fails_with_advice(outbox: Outbox) -> None:
    with pytest.raises(pytest.fail.Exception, match="define a session fixture outbox_endpoints"):
        outbox.add_endpoint("acme")


@pytest.mark.long
def test_two_xdist_workers_share_a_password_protected_database(
    postgres: Postgres, new_database: str, tmp_path: Path
) -> None:
    rules = postgres.data_dir / "pg_hba.conf"
    rules.write_text("host all ci 127.0.0.1/32 scram-sha-256\n" + rules.read_text())
    with psycopg.connect(new_database, autocommit=True) as connection:
        connection.execute("CREATE ROLE ci LOGIN SUPERUSER PASSWORD 'p@ss-of-the-ci'")
        connection.execute("SELECT pg_reload_conf()")
    (tmp_path / "conftest.py").write_text(snippet("docs/produce/testing.md", "conftest") + CLEAN)
    (tmp_path / "test_parallel.py").write_text(PARALLEL)
    url = new_database.replace("://postgres@", f"+psycopg://ci:{PASSWORD}@")
    printed = run_pytest(tmp_path, "-n2", TEST_DATABASE=url)
    assert printed.splitlines()[-1].startswith("6 passed"), printed


@pytest.mark.long
def test_relay_starts_after_a_truncation_has_restarted_the_ids(new_database: str, tmp_path: Path) -> None:
    asyncio.run(migrate(new_database))
    with psycopg.connect(new_database) as connection:
        # Simulates the row that an earlier run leaves behind after TRUNCATE outbox.job RESTART IDENTITY.
        connection.execute(SMALL_IDS_SQL)
        connection.execute("INSERT INTO outbox.operation (actor, verb, job_id) VALUES ('ada', 'cancel', 1)")
    (tmp_path / "conftest.py").write_text(snippet("docs/produce/testing.md", "conftest"))
    (tmp_path / "test_one.py").write_text("def test_one(outbox): pass")
    printed = run_pytest(tmp_path, TEST_DATABASE=new_database)
    assert printed.splitlines()[-1].startswith("1 passed"), printed


@pytest.mark.long
def test_fixture_accepts_a_url_with_client_parameters(new_database: str, tmp_path: Path) -> None:
    (tmp_path / "conftest.py").write_text(snippet("docs/produce/testing.md", "conftest"))
    (tmp_path / "test_one.py").write_text("def test_one(outbox): pass")
    printed = run_pytest(tmp_path, TEST_DATABASE=f"{new_database}?schema=public&connection_limit=5")
    assert printed.splitlines()[-1].startswith("1 passed"), printed


def test_connection_error_shows_the_database_name_but_not_the_password(postgres: Postgres, tmp_path: Path) -> None:
    (tmp_path / "conftest.py").write_text(snippet("docs/produce/testing.md", "conftest"))
    (tmp_path / "test_one.py").write_text("def test_one(outbox): pass")
    printed = run_pytest(tmp_path, TEST_DATABASE=postgres.dsn("missing").replace("@", f":{PASSWORD}@"))
    assert 'database "missing" does not exist' in printed
    assert "ss-of-the-ci" not in printed


@pytest.mark.parametrize(
    "tables", ["outbox.job", "outbox.destination", "outbox.job, outbox.destination, outbox.replica"]
)
def test_jobs_arrive_after_a_truncation(outbox: Outbox, application: psycopg.Connection, tables: str) -> None:
    application.execute(INSERT)
    outbox.nothing_waits()
    next_test(outbox)
    application.execute(f"TRUNCATE {tables} RESTART IDENTITY")
    application.execute(KEYED)
    assert outbox.delivered("order.paid").key == "order-42"
    outbox.nothing_waits()


def test_nothing_waits_method_detects_a_pending_job_after_a_truncation(
    outbox: Outbox, application: psycopg.Connection
) -> None:
    application.execute(INSERT)
    next_test(outbox)
    application.execute("TRUNCATE outbox.job RESTART IDENTITY")
    application.execute("INSERT INTO outbox.job (topic, payload, run_at) VALUES ('a', '{}', now() + interval '1 h')")
    outbox.timeout_s = 0.1
    with pytest.raises(pytest.fail.Exception, match=r"job \d+ \(a\) for test is pending$"):
        outbox.nothing_waits()


@pytest.mark.long
def test_dropped_schema_is_recreated_for_the_next_test(outbox: Outbox, application: psycopg.Connection) -> None:
    outbox.end()
    application.execute("DROP SCHEMA outbox CASCADE")
    outbox.begin()
    application.execute(INSERT)
    assert outbox.delivered("order.paid").sequence > 2**32


def test_idempotency_key_from_an_earlier_test_is_not_a_duplicate(
    outbox: Outbox, application: psycopg.Connection
) -> None:
    for _ in range(2):
        application.execute(KEYED)
        assert not outbox.delivered("order.paid").duplicate
        next_test(outbox)


def test_destination_paused_by_a_410_is_resumed_for_the_next_test(
    outbox: Outbox, application: psycopg.Connection
) -> None:
    outbox.fail_next(410)
    application.execute(INSERT)
    outbox.timeout_s = 0.1
    eventually_sync(lambda: application.execute("SELECT FROM outbox.destination WHERE paused_at IS NOT NULL").rowcount)
    with pytest.raises(pytest.fail.Exception, match="is pending: 410 Gone"):
        outbox.nothing_waits()
    next_test(outbox)
    outbox.timeout_s = 30.0
    application.execute(KEYED)
    assert outbox.delivered("order.paid").key == "order-42"


def test_fail_next_method_does_not_apply_to_a_job_inserted_before_the_test(
    outbox: Outbox, application: psycopg.Connection
) -> None:
    outbox.end()
    application.execute(
        "INSERT INTO outbox.job (topic, entity_key, payload, run_at) VALUES ('old', 'a', '{}', now() + '0.5 s')"
    )
    outbox.begin()
    outbox.fail_next(500)
    application.execute("INSERT INTO outbox.job (topic, entity_key, payload) VALUES ('new', 'a', '{}')")
    assert outbox.delivered("new").attempt == 2


def test_failure_message_explains_an_unrouted_job(outbox: Outbox, application: psycopg.Connection) -> None:
    application.execute("UPDATE outbox.sync_state SET removed_topics = '{*}'")  # or the relay would add it again
    application.execute("UPDATE outbox.destination SET topics = '{other}'")
    application.execute(INSERT)
    outbox.timeout_s = 0.1
    with pytest.raises(pytest.fail.Exception, match=r"is unrouted: no topic in outbox_destinations matches$"):
        outbox.nothing_waits()


def test_failure_message_explains_a_captured_row_without_a_usable_key(
    outbox: Outbox, application: psycopg.Connection
) -> None:
    application.execute("""
        CREATE TABLE note (id int PRIMARY KEY, account text);
        SELECT outbox.capture('note', columns => '{id}', tenant => 'account');
        INSERT INTO note VALUES (1, ''); DROP TABLE note; DROP SCHEMA outbox_capture CASCADE""")
    outbox.timeout_s = 0.1
    with pytest.raises(pytest.fail.Exception, match="capture-fault is pending: the captured row has no usable key"):
        outbox.delivered("note.created")


@pytest.mark.long
def test_failure_message_explains_that_an_open_transaction_locks_the_outbox(
    outbox: Outbox, application: psycopg.Connection
) -> None:
    outbox.timeout_s = 0.1
    with application.transaction(force_rollback=True):
        application.execute("TRUNCATE outbox.job")
        with pytest.raises(pytest.fail.Exception, match="an open transaction locks the outbox"):
            outbox.delivered("order.paid")


def test_failure_message_explains_that_no_job_was_committed(outbox: Outbox, outbox_dsn: str) -> None:
    with psycopg.connect(outbox_dsn) as connection:
        connection.execute(INSERT)
        connection.rollback()
    outbox.timeout_s = 0.1
    with pytest.raises(pytest.fail.Exception, match="no job was committed: check whether the test"):
        outbox.delivered("order.paid")
    outbox.nothing_waits()


def test_dead_job_is_reported_by_the_nothing_waits_method_and_cleared_after_the_test(
    outbox: Outbox, outbox_dsn: str
) -> None:
    outbox.timeout_s = 10.0
    outbox.fail_next(422, times=2)
    with psycopg.connect(outbox_dsn, autocommit=True) as connection:
        connection.execute(INSERT)
        newest = "SELECT status FROM outbox.job ORDER BY id DESC LIMIT 1"
        eventually_sync(lambda: connection.execute(newest).fetchone() == ("dead",))
        outbox.timeout_s = 0.1
        with pytest.raises(pytest.fail.Exception, match=r"\(order.paid\) for test is dead: 422 Unprocessable"):
            outbox.nothing_waits()
        outbox.end()
        assert connection.execute("SELECT FROM outbox.job WHERE status = 'dead'").fetchall() == []


def test_discarded_method_returns_expired_and_filtered_jobs(outbox: Outbox, application: psycopg.Connection) -> None:
    application.execute("INSERT INTO outbox.job (topic, payload, expires_at) VALUES ('code', '{}', '2020-01-01')")
    application.execute("""INSERT INTO outbox.job (topic, payload) VALUES ('code', '{"unwanted": 1}')""")
    assert {outbox.discarded("code").discard_reason for _ in range(2)} == {"expired", "filtered"}
    outbox.timeout_s = 0.0
    with pytest.raises(pytest.fail.Exception, match=r"\(code\) for test is discarded as filtered"):
        outbox.delivered("code")


def test_only_the_chosen_timer_fires(outbox: Outbox, application: psycopg.Connection) -> None:
    application.cursor().executemany(TIMER, [("a", "3 d", "acme"), ("a", "2 d", None), ("b", "1 d", "acme")])
    assert outbox.fire("reminder", "a", tenant="acme") == 1
    assert outbox.delivered("reminder").tenant == "acme"
    assert [(each.name, each.tenant, each.payload) for each in outbox.timers()] == [
        ("b", "acme", [1]),
        ("a", None, [1]),
    ]
    assert outbox.timers("other") == []


def test_firing_an_unknown_timer_fails_and_lists_the_scheduled_timers(
    outbox: Outbox, application: psycopg.Connection
) -> None:
    application.execute(TIMER, ("a", "3 d", None))
    with pytest.raises(
        pytest.fail.Exception, match="no timer reminder 'b' is scheduled; timer reminder 'a' is scheduled for 2"
    ):
        outbox.fire("reminder", "b")


def test_nothing_waits_method_returns_only_after_a_due_timer_is_delivered(
    outbox: Outbox, application: psycopg.Connection
) -> None:
    application.cursor().executemany(TIMER, [("due", "0 s", None), ("later", "1 d", None)])
    outbox.nothing_waits()
    assert application.execute("SELECT topic, status FROM outbox.job ORDER BY id DESC").fetchone() == (
        "reminder",
        "done",
    )
    assert [each.name for each in outbox.timers()] == ["later"]


def test_timers_are_deleted_before_and_after_each_test(outbox: Outbox, application: psycopg.Connection) -> None:
    application.execute(TIMER, ("a", "1 d", None))
    outbox.end()
    assert application.execute("SELECT FROM outbox.timer").fetchall() == []
    application.execute(TIMER, ("b", "1 d", None))
    outbox.begin()
    assert outbox.timers() == []
