"""Replicas as real processes, with the tests' PostgreSQL and a receiver on a real socket."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from relay.local.sandbox import Sandbox
from tests.conftest import POOLER
from tests.support.listing import control  # noqa: F401 - a fixture
from tests.support.replica import Installation


@pytest.fixture
async def installation(sandbox: Sandbox, tmp_path: Path, database: str, pooled: str) -> AsyncIterator[Installation]:
    """Replicas on the emptied database. The test fails if one of them logs a bug."""
    installation = Installation(sandbox, tmp_path, pooled)
    if POOLER:
        installation.environment["RELAY_DATABASE_PREPARED_STATEMENTS"] = "false"
    if POOLER == "listen":
        installation.environment["RELAY_DATABASE_LISTEN_DSN"] = database
    yield installation
    # pytest shows this for a failed test, whose timeout alone would not say what the replicas did.
    for replica in installation.replicas:
        print(*replica.events[-30:], sep="\n")  # noqa: T201
    await installation.close()
