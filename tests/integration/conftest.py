"""Replicas as processes, for the tests of this tier that need them."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from relay.local.sandbox import Sandbox
from tests.support.replica import Installation


@pytest.fixture
async def installation(sandbox: Sandbox, tmp_path: Path, database: str) -> AsyncIterator[Installation]:
    """Replicas on the emptied database. The test fails if one of them logs a bug."""
    installation = Installation(sandbox, tmp_path, database)
    yield installation
    await installation.close()
