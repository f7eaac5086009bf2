"""Runs pg_dump and pg_restore."""

import os
import subprocess
from pathlib import Path

from tests.support.postgres import Postgres


def run_pg_program(postgres: Postgres, name: str, *arguments: str, expected: int = 0) -> str:
    """Runs a PostgreSQL client program of the server's version, checks its exit code, and returns its stderr."""
    done = subprocess.run(
        [postgres.binaries / name, *arguments],
        env={"PATH": os.environ["PATH"], "LC_ALL": "C"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == expected, done.stderr
    return done.stderr


def dump(postgres: Postgres, dsn: str, file: Path, *options: str) -> None:
    """Dumps a database's `outbox` schema."""
    run_pg_program(postgres, "pg_dump", "--format=custom", "--schema=outbox", f"--file={file}", *options, dsn)


def restore(postgres: Postgres, file: Path, dsn: str, *options: str, expected: int = 0) -> str:
    """Restores a dump. Returns pg_restore's standard error."""
    return run_pg_program(postgres, "pg_restore", f"--dbname={dsn}", *options, str(file), expected=expected)
