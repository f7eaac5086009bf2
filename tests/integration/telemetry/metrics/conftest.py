"""Replicas as processes with an HTTP server."""

import pytest

from tests.support.installation import Installation
from tests.support.listing import control  # noqa: F401 - a fixture
from tests.support.ports import free_port
from tests.support.telemetry.scrape import Web


@pytest.fixture
def web(installation: Installation) -> Web:
    """The HTTP server of the next replica."""
    web = Web(free_port())
    installation.environment["RELAY_WEB_PORT"] = str(web.port)
    return web
