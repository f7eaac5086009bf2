"""Shell recipes that replace data stop at the first failure, even in a shell without `set -e`."""

import subprocess

import psycopg
import pytest

from tests.support.markdown import snippet


@pytest.mark.parametrize(
    ("page", "name", "file"),
    [("citus", "sh undo", "outbox-backup.sql"), ("moving-tenants", "copy", "moved.sql")],
)
def test_stale_dump_file_is_not_loaded_when_pg_dump_is_unavailable(postgres, new_database, tmp_path, page, name, file):
    (tmp_path / "psql").symlink_to(postgres.binaries / "psql")
    (tmp_path / file).write_text("CREATE TABLE stale ()")
    variables = {"PATH": str(tmp_path)} | dict.fromkeys(("COORDINATOR_DSN", "OLD", "NEW"), new_database)
    with psycopg.connect(new_database, autocommit=True) as connection:
        connection.execute("CREATE SCHEMA outbox")
        script = snippet(f"docs/deploy/{page}.md", name)
        subprocess.run(["/bin/sh", "-c", script], env=variables, cwd=tmp_path, check=False)
        found = connection.execute("SELECT to_regnamespace('outbox')::text, to_regclass('stale')").fetchone()
    assert found == ("outbox", None)


@pytest.mark.parametrize(("new", "expected"), [("new", "new\n"), ("", "old\n")])
def test_secret_rotation_script_keeps_mode_0600_and_never_writes_an_empty_secret(tmp_path, new, expected):
    secret = tmp_path / "billing.secret"
    secret.write_text("old\n")
    secret.chmod(0o600)
    script = snippet("docs/receive/signatures.md", "replace").replace("/etc/relay", ".")
    variables = {"PATH": "/usr/bin:/bin", "NEW_SECRET": new}
    subprocess.run(["/bin/sh", "-c", script], env=variables, cwd=tmp_path, umask=0o022, check=False)
    assert (secret.read_text(), secret.stat().st_mode & 0o777) == (expected, 0o600)
