"""Compiles and runs the documented producer examples in languages other than Python, in strict mode.

Required Debian packages: default-jdk-headless libpostgresql-jdbc-java libspring-orm-java
libeclipselink-java golang-go golang-github-jackc-pgx-v4-dev ruby ruby-pg ruby-activerecord php-cli php-pgsql. npm
installs the other packages for Node. A test fails if its language is not installed.
"""

import os
import shutil
import subprocess
from pathlib import Path

import psycopg
import pytest
from psycopg.conninfo import conninfo_to_dict

from relay.local.postgres import find_binaries
from tests.release.languages.go import GO_CACHE
from tests.release.languages.node_app import node_modules, producer_examples
from tests.release.languages.time_zones import APPLICATION_ZONE
from tests.support.doc_examples.contention import ORDERS, WRITERS, assert_events_follow_commits
from tests.support.doc_examples.producers import TRACEPARENT, assert_created, jobs
from tests.support.installation import Installation
from tests.support.markdown import blocks, snippet
from tests.support.npm import modules
from tests.support.queries import Connection
from tests.support.receiver import Receiver

pytestmark = pytest.mark.usefixtures("strict_mode")

DRIVERS = Path(__file__).parent / "producers"
JDBC = "/usr/share/java/postgresql.jar"
JPA = ":".join(
    str(jar)
    for name in (
        "eclipselink*",
        "org.eclipse.persistence.jpa.jpql",
        "asm-all",
        "antlr3-runtime",
        "spring3-*",
        "commons-logging",
        "postgresql",
    )
    for jar in Path("/usr/share/java").glob(f"{name}.jar")
)


def page(folder: Path, name: str, language: str, *files: str) -> None:
    """Writes a documentation page's code and its driver program to `folder`. `files` is (code file, driver file)."""
    source, driver = files
    (folder / source).write_text("\n".join(blocks(f"docs/produce/{name}.md", language)))
    shutil.copy(DRIVERS / driver, folder)


def run_program(shop: str, folder: Path, *command: str, **environment: str) -> str:
    """Runs a program with the database `shop`, checks that it succeeds without warnings, and returns its output."""
    parts = {key: str(value) for key, value in conninfo_to_dict(shop).items()}
    done = subprocess.run(
        command,
        cwd=folder,
        env={
            "PATH": os.environ["PATH"],
            "HOME": str(folder),
            "PGHOST": parts["host"],
            "PGPORT": parts["port"],
            "PGUSER": parts["user"],
            "PGDATABASE": parts["dbname"],
            "TRACEPARENT": TRACEPARENT,
            "TZ": APPLICATION_ZONE,
            **environment,
        },
        capture_output=True,
        text=True,
        check=False,
    )
    assert (done.returncode, done.stderr) == (0, "")
    return done.stdout


@pytest.mark.parametrize("client", ["pg", "knex", "drizzle", "sequelize"])
def test_node_producer_example_inserts_jobs(shop: str, shop_owner: str, tmp_path: Path, client: str) -> None:
    (tmp_path / "page.mjs").write_text(producer_examples())
    shutil.copy(DRIVERS / "main.mjs", tmp_path)
    (tmp_path / "node_modules").symlink_to(node_modules())
    run_program(shop, tmp_path, "node", "main.mjs", client)
    assert_created(shop_owner, compact=True)


def test_java_producer_example_inserts_jobs(shop: str, shop_owner: str, tmp_path: Path) -> None:
    (tmp_path / "Orders.java").write_text(snippet("docs/produce/java.md", "jdbc"))
    shutil.copy(DRIVERS / "Main.java", tmp_path)
    subprocess.run(["javac", "-d", tmp_path, *tmp_path.glob("*.java")], check=True)
    run_program(shop, tmp_path, "java", "-XX:TieredStopAtLevel=1", "-cp", f"{tmp_path}:{JDBC}", "Main")
    assert_created(shop_owner)


def test_java_generated_keys_need_the_name_of_the_id_column(shop: str, shop_owner: str, tmp_path: Path) -> None:
    program = str(DRIVERS / "GeneratedKeys.java")
    job_id = int(run_program(shop, tmp_path, "java", "-XX:TieredStopAtLevel=1", "-cp", JDBC, program))
    with psycopg.connect(shop_owner) as connection:
        assert connection.execute("SELECT min(id) FROM outbox.job").fetchall() == [(job_id,)]


def run_jpa(shop: str, folder: Path, *scenario: str) -> None:
    """Runs a scenario of producers/jpa/Main.java with the documented JPA methods."""
    shutil.copytree(DRIVERS / "jpa", folder, dirs_exist_ok=True)
    main = folder / "Main.java"
    methods = "".join(snippet("docs/produce/java.md", name) for name in ("jpa", "jpa lock"))
    main.write_text(main.read_text().replace("// The documented methods go here.", methods))
    compiler = ["javac", "-proc:none", "--release", "8", "-Xlint:-options", "-cp", JPA]
    subprocess.run([*compiler, "Main.java", "Order.java"], cwd=folder, check=True)
    run_program(shop, folder, "java", "-XX:TieredStopAtLevel=1", "-cp", f".:{JPA}", "Main", *scenario)


async def test_jpa_events_follow_commit_order_without_a_lock_or_flush(
    installation: Installation, database: str, connection: Connection, receiver: Receiver, tmp_path: Path
) -> None:
    await assert_events_follow_commits(
        installation,
        connection,
        receiver,
        lambda: run_jpa(database, tmp_path / "jpa", "contend", str(WRITERS), str(ORDERS)),
    )


@pytest.mark.usefixtures("uncommitted_child")
def test_jpa_lock_does_not_wait_for_the_insert_of_a_child_row(shop: str, shop_owner: str, tmp_path: Path) -> None:
    run_jpa(shop, tmp_path, "pay")
    assert {job[1:4] for job in jobs(shop_owner)} == {("order.paid", "orders:42", '{"order_id": 42}')}


def test_jpa_lock_refreshes_an_order_that_is_already_loaded(shop: str, tmp_path: Path) -> None:
    run_jpa(shop, tmp_path, "pay-after-refund")
    with psycopg.connect(shop) as connection:
        assert connection.execute("SELECT status FROM orders WHERE id = 42").fetchall() == [("paid",)]


def test_go_producer_example_inserts_jobs(shop: str, shop_owner: str, tmp_path: Path) -> None:
    page(tmp_path, "go", "go", "page.go", "main.go")
    # Debian packages Go libraries for GOPATH, not as modules.
    build = {**os.environ, "GO111MODULE": "off", "GOPATH": "/usr/share/gocode", "GOCACHE": str(GO_CACHE)}
    subprocess.run(["go", "build", "-o", "story", "page.go", "main.go"], cwd=tmp_path, env=build, check=True)
    run_program(shop, tmp_path, "./story")
    assert_created(shop_owner, compact=True)


@pytest.mark.usefixtures("uncommitted_child")
@pytest.mark.parametrize("client", ["pg", "active_record"])
def test_ruby_producer_example_inserts_jobs(shop: str, shop_owner: str, tmp_path: Path, client: str) -> None:
    page(tmp_path, "ruby", "ruby", "page.rb", "main.rb")
    run_program(shop, tmp_path, "ruby", "main.rb", client)
    assert_created(shop_owner, compact=True)


def test_php_producer_example_inserts_jobs(shop: str, shop_owner: str, tmp_path: Path) -> None:
    page(tmp_path, "php", "php", "page.php", "main.php")
    run_program(shop, tmp_path, "php", "main.php")
    assert_created(shop_owner, compact=True)


def test_psql_producer_example_inserts_jobs(shop: str, shop_owner: str, tmp_path: Path) -> None:
    (tmp_path / "page.sql").write_text("\n".join(blocks("docs/produce/psql.md", "sql")))
    run_program(shop, tmp_path, str(find_binaries() / "psql"), "-XAtq", "-v", "ON_ERROR_STOP=1", "-f", "page.sql")
    assert_created(shop_owner)


def test_javascript_receiver_handles_each_key_once(new_database: str, tmp_path: Path) -> None:
    code = snippet("docs/receive/deduplication.md", "javascript")
    (tmp_path / "page.mjs").write_text(code)
    (tmp_path / "short_timeout.mjs").write_text(code.replace("'5s'", "'100ms'"))
    (tmp_path / "node_modules").symlink_to(modules())
    shutil.copy(DRIVERS / "receiver.mjs", tmp_path)
    with psycopg.connect(new_database, autocommit=True) as connection:
        connection.execute(snippet("docs/receive/deduplication.md", "table").encode())
        connection.execute("CREATE TABLE account AS SELECT 0 AS balance")
    assert run_program(new_database, tmp_path, "node", "receiver.mjs") == "1\n"
