"""Replicas as processes with an HTTP server."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from relay.local.sandbox import Sandbox
from tests.integration.telemetry.metrics.scrape import Web
from tests.support.listing import control  # noqa: F401 - a fixture
from tests.support.ports import free_port
from tests.support.replica import Installation


@pytest.fixture
async def installation(sandbox: Sandbox, tmp_path: Path, database: str) -> AsyncIterator[Installation]:
    """Processes on the shared, emptied database, without OpenTelemetry variables."""
    installation = Installation(sandbox, tmp_path, database)
    yield installation
    await installation.close()


@pytest.fixture
def web(installation: Installation) -> Web:
    """The HTTP server of the next replica."""
    web = Web(free_port())
    installation.environment["RELAY_WEB_PORT"] = str(web.port)
    return web
