"""An installation with a dashboard, in databases of the test's own."""

import pytest

from tests.support.database_list import control  # noqa: F401 - a fixture
from tests.system.findings.harness import FindingsHarness


@pytest.fixture
def mode():
    """A test that is parametrized by `mode` replaces it."""
    return "single"


@pytest.fixture
async def it(several, receiver, installation, mode):
    watched = FindingsHarness(installation, receiver, mode, several)
    async with watched.opened():
        yield watched
