"""Real replicas behind a proxy that records their connections."""

import pytest

from tests.support.configuration import SINGLE
from tests.system.sleep.sleepers import proxy, sleepers  # noqa: F401 - fixtures


@pytest.fixture
def single(several):
    """A single database of the test's own."""
    return {SINGLE: several("single")["single"]}


@pytest.fixture(params=["single", "several"])
def dsns(request, several):
    """A single database, and then three."""
    return request.getfixturevalue("single") if request.param == "single" else several("north", "south", "west")
