"""The `installation` fixture, which tests/conftest.py provides to all test tiers."""

from collections.abc import AsyncIterator, Mapping
from pathlib import Path

import pytest

from relay.local.sandbox import Sandbox
from tests.support.environment import POOLER
from tests.support.installation import Installation


class _BehindPooler(Installation):
    """An installation that skips multi-database tests, because the pooler serves only one database."""

    def configure(self, destinations: Mapping[str, Mapping[str, object]], **groups: Mapping[str, object]) -> None:
        if "databases" in {**self.groups, **groups}:
            pytest.skip("several databases would bypass the pooler")
        super().configure(destinations, **groups)


@pytest.fixture
async def installation(sandbox: Sandbox, tmp_path: Path, database: str, pooled: str) -> AsyncIterator[Installation]:
    """An installation on the emptied database. The test fails if a replica logs an event that indicates a bug."""
    installation = (_BehindPooler if POOLER else Installation)(sandbox, tmp_path, pooled)
    if POOLER:
        installation.environment["RELAY_DATABASE_PREPARED_STATEMENTS"] = "false"
    if POOLER == "listen":
        installation.environment["RELAY_DATABASE_LISTEN_DSN"] = database
    yield installation
    # pytest shows this output for a failed test, where a timeout alone would not explain what the replicas did.
    for replica in installation.replicas:
        print(*replica.events[-30:], sep="\n")  # noqa: T201
    await installation.close()
