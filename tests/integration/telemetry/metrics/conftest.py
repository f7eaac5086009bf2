"""Replicas as processes with an HTTP server."""

import pytest

from tests.support.database_list import control  # noqa: F401 - a fixture
from tests.support.installation import Installation
from tests.support.ports import free_port
from tests.support.telemetry.scrape import ReplicaClient


@pytest.fixture
def web(installation: Installation) -> ReplicaClient:
    """The HTTP server of the next replica."""
    web = ReplicaClient(free_port())
    installation.environment["RELAY_WEB_PORT"] = str(web.port)
    return web
