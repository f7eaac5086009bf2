"""Rails, Prisma and Node.js URLs work, unless ignoring a parameter could change how or where the relay connects."""

import re
from pathlib import Path

import pytest
from psycopg import pq
from psycopg.conninfo import conninfo_to_dict

from relay.config.client_parameters import CLIENT_PARAMETERS, PRISMA_PARAMETERS, RAILS_PARAMETERS, SUPABASE_PARAMETERS
from relay.config.multidb import section as multidb_section
from relay.config.multidb.list_validation import ListedRow
from relay.testing.database import libpq_dsn
from tests.support.config_loading import Load, LoadErrors
from tests.support.repository import ROOT

URL = "postgresql://relay:hunter2@h/app"
PLAIN = {"user": "relay", "password": "hunter2", "host": "h", "dbname": "app"}
MULTIPLE = """
    databases:
      named: {north: {dsn: {env: U}, listen_dsn: {env: U}}}
      listed: {dsn: {env: U}, query: SELECT, base_dsn: {env: U}, base_listen_dsn: {env: U}}
"""


@pytest.mark.parametrize(
    ("query", "kept"),
    [
        ("pool=5&encoding=unicode&timeout=5000", {}),
        ("schema=public&connection_limit=5&pool_timeout=0", {}),
        ("pool=5&sslmode=verify-full", {"sslmode": "verify-full"}),
        ("sslmode=require&schema=&connect_timeout=9&pool=1&pool=2&", {"sslmode": "require", "connect_timeout": "9"}),
        ("schema_search_path=%22$user%22,public&options=-c%20jit%3Doff", {"options": "-c jit=off"}),
        ("host=/run/postgresql&schema=app", {"host": "/run/postgresql"}),
        ("application_name=a%26pool%3D5&pool=5", {"application_name": "a&pool=5"}),
        ("sslmode=require&supa=base-pooler.x", {"sslmode": "require"}),
        ("workaround=supabase-pooler.vercel", {}),
        ("uselibpqcompat=true&sslmode=verify-ca", {"sslmode": "verify-ca"}),
    ],
)
def test_client_parameters_are_removed_and_libpq_parameters_are_kept(
    loaded: Load, query: str, kept: dict[str, str]
) -> None:
    settings = loaded("", RELAY_DATABASE_DSN=f"{URL}?{query}")
    assert conninfo_to_dict(settings.database.current_dsn()) == PLAIN | kept


@pytest.mark.parametrize("query", ["sslmode=no-verify", "schema=public&sslmode=no-verify&pgbouncer=true", "ssl=true"])
def test_node_postgres_url_that_requires_tls_still_requires_it(loaded: Load, query: str) -> None:
    settings = loaded("", RELAY_DATABASE_DSN=f"{URL}?{query}")
    assert conninfo_to_dict(settings.database.current_dsn()) == PLAIN | {"sslmode": "require"}


def test_password_that_resembles_a_client_parameter_is_unchanged(loaded: Load) -> None:
    settings = loaded("", RELAY_DATABASE_DSN="postgresql://relay:a?pool=5&b@h/app?pool=5")
    assert conninfo_to_dict(settings.database.current_dsn()) == PLAIN | {"password": "a?pool=5&b"}


def test_client_parameters_are_removed_from_listen_dsn(loaded: Load) -> None:
    settings = loaded("", RELAY_DATABASE_LISTEN_DSN="postgresql+psycopg://direct/app?pool=5")
    assert settings.database.current_listen_dsn() == "postgresql://direct/app"


def test_client_parameters_are_removed_when_connecting_as_another_user(loaded: Load) -> None:
    database = loaded("", RELAY_DATABASE_DSN=f"{URL}?pool=5").database
    assert conninfo_to_dict(database.as_user("owner").current_dsn()) == {"user": "owner", "host": "h", "dbname": "app"}


def test_client_parameters_are_removed_from_a_rotated_secret_file(loaded: Load, tmp_path: Path) -> None:
    (file := tmp_path / "url").write_text(URL)
    settings = loaded(f"database: {{dsn: {{file: {file}}}}}", RELAY_DATABASE_DSN="")
    file.write_text("postgresql://relay:rotated@h/app?pool=5\n")
    assert settings.database.current_dsn() == "postgresql://relay:rotated@h/app"


def test_client_parameters_are_removed_from_every_connection_string_in_databases(loaded: Load) -> None:
    settings = loaded(MULTIPLE, RELAY_DATABASE_DSN="", U=f"{URL}?schema=public")
    common, listed = settings.database, settings.databases.listed
    sections = [
        *multidb_section.named_sections(common, settings.databases).values(),
        multidb_section.control_section(common, listed),
        *multidb_section.listed_sections(common, listed, [ListedRow("acme", {"dbname": "app"})]).values(),
    ]
    dsns = [dsn for each in sections for dsn in (each.current_dsn(), each.current_listen_dsn())]
    assert [conninfo_to_dict(dsn) for dsn in dsns] == [PLAIN] * 6


def test_client_parameters_are_removed_from_the_url_of_the_pytest_plugin() -> None:
    assert libpq_dsn(f"{URL}?schema=public") == URL


def test_url_with_client_parameters_and_a_password_is_rejected_in_the_config_file(refused: LoadErrors) -> None:
    [line] = refused(f"database: {{listen_dsn: '{URL}?pool=5'}}")
    assert "contains a password; use a secret reference" in line


@pytest.mark.parametrize(
    ("query", "message"),
    [
        ("schema=public&sslaccept=strict", "has the parameter sslaccept, which libpq does not support, and removing"),
        ("schema=public&sslidentity=client.p12", "may make TLS optional"),
        ("ssl=1", "may make TLS optional"),
        # With both of these URLs, node-postgres verifies the server's certificate.
        ("uselibpqcompat=true&sslmode=no-verify", "has the parameter uselibpqcompat,"),
        ("uselibpqcompat=false&sslmode=require", "has the parameter uselibpqcompat, which libpq does not support, and"),
        ("pool=5&database=other", "may select the wrong server, database or user"),
        ("pool=5&username=other", "may select the wrong server, database or user"),
        ("pool=5&socket=/run/other", "may select the wrong server, database or user"),
        ("pool=5&replica=true", "may select the wrong server, database or user"),
        ("pool=5&pol=5", "has the parameter pol,"),
        ("Pool=5", "has the parameter Pool,"),
        ("pool", "not a connection string"),
        # Removing the first parameter would also remove the TLS requirement.
        ("pool=5?sslmode=require", 'has "=" inside the pool parameter; separate parameters with "&"'),
        ("schema=app;sslmode=require", 'has "=" inside the schema parameter'),
        ("pool=5%26sslmode%3Drequire", "has the parameter pool,"),
    ],
)
def test_parameter_that_is_unsafe_to_ignore_is_rejected(refused: LoadErrors, query: str, message: str) -> None:
    [line] = refused("", RELAY_DATABASE_DSN=f"{URL}?{query}")
    assert message in line
    assert "hunter2" not in line


def test_part_of_a_password_does_not_become_the_host_by_ignoring_the_rest(refused: LoadErrors) -> None:
    [line] = refused("", RELAY_DATABASE_DSN="postgresql://relay:a@hunter2?pool=b@h/app")
    assert "percent-encode" in line
    assert "hunter2" not in line


def test_no_libpq_parameter_is_ignored() -> None:
    assert CLIENT_PARAMETERS.isdisjoint(option.keyword.decode() for option in pq.Conninfo.get_defaults())


@pytest.mark.parametrize(
    ("client", "names"), [("Rails", RAILS_PARAMETERS), ("Prisma", PRISMA_PARAMETERS), ("Supabase", SUPABASE_PARAMETERS)]
)
def test_documentation_lists_the_ignored_parameters(client: str, names: frozenset[str]) -> None:
    [row] = re.findall(rf"^\| {client} \|.*", (ROOT / "docs/reference/database.md").read_text(), re.MULTILINE)
    assert set(re.findall(r"`(\w+)`", row)) == names


@pytest.mark.parametrize(
    "parameter",
    [
        "pgbouncer=true",
        "statement_cache_size=0",
        "prepared_statements=false",
        "advisory_locks=false",
        "supa=base-pooler.x",
        "workaround=supabase-pooler.vercel",
    ],
)
def test_parameter_that_indicates_a_pooler_turns_off_prepared_statements(loaded: Load, parameter: str) -> None:
    assert not loaded("", RELAY_DATABASE_DSN=f"{URL}?pool=5&{parameter}").database.uses_prepared_statements


@pytest.mark.parametrize("setting", [True, False])
def test_other_parameter_values_leave_prepared_statements_as_configured(loaded: Load, *, setting: bool) -> None:
    query = "pgbouncer=false&statement_cache_size=100&prepared_statements=true&advisory_locks=true"
    settings = loaded(f"database: {{prepared_statements: {setting}}}", RELAY_DATABASE_DSN=f"{URL}?{query}")
    assert settings.database.uses_prepared_statements is setting


def test_pooler_parameter_applies_only_to_its_own_database(loaded: Load) -> None:
    text = "databases: {named: {north: {dsn: 'postgresql://north?pgbouncer=true'}, south: {dsn: 'postgresql://south'}}}"
    settings = loaded(text, RELAY_DATABASE_DSN="")
    sections = multidb_section.named_sections(settings.database, settings.databases)
    assert {name: each.uses_prepared_statements for name, each in sections.items()} == {"north": False, "south": True}
