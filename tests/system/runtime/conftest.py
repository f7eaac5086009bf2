"""Replicas as real processes, with the tests' PostgreSQL and a receiver on a real socket."""

from collections.abc import AsyncIterator, Callable
from pathlib import Path

import pytest

from relay.local.sandbox import Sandbox
from tests.support.configuration import serving
from tests.support.installation import Installation
from tests.support.listing import control  # noqa: F401 - a fixture
from tests.support.modes import MODES, NAME, SLEEPING, Mode
from tests.support.surroundings import POOLER
from tests.support.table import Connection


class Pooled(Installation):
    """An installation behind the pooler, which leads to one database only."""

    def configure(self, destinations, **groups):
        if "databases" in groups:
            pytest.skip("several databases would bypass the pooler")
        super().configure(destinations, **groups)


@pytest.fixture
async def installation(sandbox: Sandbox, tmp_path: Path, database: str, pooled: str) -> AsyncIterator[Installation]:
    """Replicas on the emptied database. The test fails if one of them logs a bug."""
    installation = (Pooled if POOLER else Installation)(sandbox, tmp_path, pooled)
    if POOLER:
        installation.environment["RELAY_DATABASE_PREPARED_STATEMENTS"] = "false"
    if POOLER == "listen":
        installation.environment["RELAY_DATABASE_LISTEN_DSN"] = database
    yield installation
    # pytest shows this for a failed test, whose timeout alone would not say what the replicas did.
    for replica in installation.replicas:
        print(*replica.events[-30:], sep="\n")  # noqa: T201
    await installation.close()


@pytest.fixture(params=MODES)
def mode(
    request: pytest.FixtureRequest,
    installation: Installation,
    connection: Connection,
    several: Callable[..., dict[str, str]],
) -> Mode:
    """Lets `installation` serve its database alone, then beside an idle one, and then as one that sleeps."""
    if request.param == "several":
        installation.groups = serving({**several("idle"), NAME: installation.dsn})
    elif request.param == "sleeping":
        installation.groups = {"database": SLEEPING}
    return Mode(request.param, connection)
