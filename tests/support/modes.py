"""The ways in which a replica serves the tests' database. A destination must behave the same in each."""

from collections.abc import Callable
from dataclasses import dataclass

import pytest

from tests.support.cases import long_except
from tests.support.configuration import serving
from tests.support.installation import Installation
from tests.support.surroundings import POOLER
from tests.support.table import Connection, until

#: The name of the tests' database among several.
NAME = "shop"
#: A visit finds the jobs that a test inserts. The database sleeps even between two probes of a circuit breaker.
SLEEPING = {"sleep_after_s": 0.1, "visit_s": 0.3}
#: A pooler leads to one database only, and is tested with the first mode.
MODES = ["single"] if POOLER else long_except(["single", "several", "sleeping"], "single")


@dataclass(frozen=True)
class Mode:
    """One of the `MODES`."""

    name: str
    connection: Connection

    @property
    def option(self) -> tuple[str, ...]:
        """What a command that changes jobs needs to find the tests' database."""
        return ("--database", NAME) if self.name == "several" else ()

    async def rest(self) -> None:
        """If the database can sleep, waits until every replica has let go of it."""
        if self.name == "sleeping":
            await until(self.connection, "SELECT NOT EXISTS (SELECT FROM outbox.replica WHERE destinations <> '{}')")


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
