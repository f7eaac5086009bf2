"""The test environment: PostgreSQL version and options, the optional connection pooler, and the sandbox directory."""

import os
import shutil
import sys
import tempfile
from pathlib import Path

import pytest

from relay.local.sandbox import Sandbox

MAJOR = os.environ.get("RELAY_TEST_POSTGRES", "embedded")
#: An ICU locale for the test databases. It requires PostgreSQL 15 or later, and not the embedded server.
COLLATION = os.environ.get("RELAY_TEST_COLLATION")
OPTIONS = {
    "fsync": "off",
    "full_page_writes": "off",
    "max_connections": "200",
    "max_prepared_transactions": "10",
    # Also validates the rows that claims and settles write; see relay/engine/skip_validation.sql.
    "outbox.trust_relay": "off",
}
#: Autovacuum runs at unpredictable times. It updates statistics, holds a snapshot and invalidates cached plans, all of
#: which changes buffer counts. Postpone it instead of disabling it, because the relay reports disabled autovacuum.
NO_AUTOVACUUM_RUNS = {"autovacuum_naptime": "20d"}
#: The pooler that the relay connects through, if any. `listen` and `poll` select PgBouncer in transaction mode and say
#: how the relay detects new jobs. `pgpool` selects Pgpool-II.
POOLER = os.environ.get("RELAY_TEST_POOLER")
MEMORY = Path("/dev/shm")


def new_sandbox() -> Sandbox:
    """Creates a sandbox, in /dev/shm if there is room, because deleting database files from disk can take a minute."""
    with pytest.MonkeyPatch.context() as patch:
        if _has_room(MEMORY):
            patch.setattr(tempfile, "tempdir", str(MEMORY))
        return Sandbox()


def _has_room(folder: Path) -> bool:
    """Whether the directory can hold the databases of several workers and an executable copy of PostgreSQL."""
    return (
        sys.platform == "linux"
        and os.access(folder, os.W_OK)
        and not os.statvfs(folder).f_flag & os.ST_NOEXEC
        and shutil.disk_usage(folder).free > 8 * 2**30
    )
