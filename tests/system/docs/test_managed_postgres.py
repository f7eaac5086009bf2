"""The installation steps in docs/deploy/managed-postgresql.md need no superuser."""

import psycopg
from click.testing import CliRunner

from relay.cli.main import main
from tests.support.markdown import snippet
from tests.support.postgres import Postgres


def test_non_superuser_administrator_can_install_the_relay(postgres: Postgres) -> None:
    with psycopg.connect(postgres.dsn(), autocommit=True) as superuser:
        superuser.execute("CREATE ROLE cloud_admin LOGIN CREATEROLE CREATEDB")
        # On a new server, the administrator creates the outbox roles and can therefore grant them. Here, another test
        # may already have created them.
        for (role,) in superuser.execute("SELECT rolname FROM pg_roles WHERE rolname LIKE 'outbox_%'").fetchall():
            superuser.execute(f"GRANT {role} TO cloud_admin WITH ADMIN OPTION".encode())
        try:
            with psycopg.connect(postgres.dsn().replace("postgres@", "cloud_admin@"), autocommit=True) as admin:
                admin.execute("CREATE DATABASE managed")
            dsn = postgres.dsn("managed").replace("postgres@", "cloud_admin@")
            assert relay(dsn, "migrate") == 0
            with psycopg.connect(dsn, autocommit=True) as admin:
                admin.execute(snippet("docs/deploy/managed-postgresql.md", "sql roles").encode())
            assert relay(dsn.replace("cloud_admin@", "relay@"), "check") == 0
        finally:
            superuser.execute("DROP DATABASE IF EXISTS managed")
            superuser.execute("DROP ROLE IF EXISTS relay, shop, cloud_admin")


def relay(dsn: str, verb: str) -> int:
    """Runs a `relay` command and returns its exit code."""
    return CliRunner(env={"RELAY_DATABASE_DSN": dsn}).invoke(main, [verb]).exit_code
