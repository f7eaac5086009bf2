"""Real replicas behind a proxy that records their connections."""

import httpx
import pytest

from tests.support.configuration import SINGLE
from tests.support.installation import Installation
from tests.support.proxies.counting import Counting
from tests.system.sleep.sleepers import PATIENCE_S, Site


@pytest.fixture
async def proxy(postgres):
    async with Counting(postgres.port) as proxy:
        yield proxy


@pytest.fixture
async def site(sandbox, tmp_path, proxy, receiver):
    installation = Installation(sandbox, tmp_path, "")
    async with httpx.AsyncClient(timeout=PATIENCE_S, trust_env=False) as client:
        yield Site(installation, proxy, receiver, client)
    # pytest shows this for a failed test, whose timeout alone would not say what the replicas did.
    for replica in installation.replicas:
        print(*replica.events[-30:], sep="\n")  # noqa: T201
    await installation.close()


@pytest.fixture
def single(several):
    """A single database of the test's own."""
    return {SINGLE: several("single")["single"]}


@pytest.fixture(params=["single", "several"])
def dsns(request, several):
    """A single database, and then three."""
    return request.getfixturevalue("single") if request.param == "single" else several("north", "south", "west")
