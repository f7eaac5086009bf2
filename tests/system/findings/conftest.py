"""Fixtures for an installation with a dashboard, which uses dedicated test databases."""

import pytest

from tests.support.database_list import control  # noqa: F401 - a fixture
from tests.system.findings.harness import FindingsHarness


@pytest.fixture
def mode():
    """The default mode. Parametrizing a test with `mode` overrides this fixture."""
    return "single"


@pytest.fixture
async def harness(several, receiver, installation, mode):
    watched = FindingsHarness(installation, receiver, mode, several)
    async with watched.opened():
        yield watched
