"""Fixtures for tests that scrape the metrics of a replica process."""

import pytest

from tests.support.database_list import control  # noqa: F401 - a fixture
from tests.support.installation import Installation
from tests.support.ports import free_port
from tests.support.telemetry.scrape import ReplicaClient


@pytest.fixture
def web(installation: Installation) -> ReplicaClient:
    """An HTTP client for the next replica that the test starts."""
    web = ReplicaClient(free_port())
    installation.environment["RELAY_WEB_PORT"] = str(web.port)
    return web
