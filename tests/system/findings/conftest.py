"""An installation with a dashboard, in databases of the test's own."""

import pytest

from tests.support.listing import control  # noqa: F401 - a fixture
from tests.system.findings.watched import Watched


@pytest.fixture
def mode():
    """A test that is parametrized by `mode` replaces it."""
    return "single"


@pytest.fixture
async def it(several, receiver, installation, mode):
    watched = Watched(installation, receiver, mode, several)
    async with watched.opened():
        yield watched
