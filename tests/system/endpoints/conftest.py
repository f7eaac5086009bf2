"""Real `relay` processes on the shared database."""

import pytest

from tests.support.installation import Installation


@pytest.fixture
async def installation(sandbox, tmp_path, database):
    installation = Installation(sandbox, tmp_path, database)
    yield installation
    await installation.close()
