"""What surrounds a test: the version and the options of its PostgreSQL, a pooler, and its folder."""

import os
import shutil
import sys
import tempfile
from pathlib import Path

import pytest

from relay.local.sandbox import Sandbox

MAJOR = os.environ.get("RELAY_TEST_POSTGRES", "embedded")
#: A locale of ICU, for which the server must be 15 or later, and not the embedded one.
COLLATION = os.environ.get("RELAY_TEST_COLLATION")
OPTIONS = {
    "fsync": "off",
    "full_page_writes": "off",
    "max_connections": "200",
    "max_prepared_transactions": "10",
}
#: Autovacuum comes at a time that no test can know. It then changes statistics, holds a snapshot, and makes sessions
#: plan their functions again, all of which moves counts of buffers. It stays on, since the relay reports it otherwise.
NO_AUTOVACUUM_RUNS = {"autovacuum_naptime": "20d"}
#: Whether the relay goes through PgBouncer in transaction mode, and how it hears of new jobs then: `listen` or `poll`;
#: or through `pgpool`.
POOLER = os.environ.get("RELAY_TEST_POOLER")
MEMORY = Path("/dev/shm")


def new_sandbox() -> Sandbox:
    """Its folder is in memory if there is room, because a disk can take a minute to delete the files of databases."""
    with pytest.MonkeyPatch.context() as patch:
        if _has_room(MEMORY):
            patch.setattr(tempfile, "tempdir", str(MEMORY))
        return Sandbox()


def _has_room(folder: Path) -> bool:
    """Whether the folder can hold the databases of several workers, and a copy of PostgreSQL's programs."""
    return (
        sys.platform == "linux"
        and os.access(folder, os.W_OK)
        and not os.statvfs(folder).f_flag & os.ST_NOEXEC
        and shutil.disk_usage(folder).free > 8 * 2**30
    )
