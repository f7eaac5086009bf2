"""The ways in which the relay serves a receiver, and the fixture `mode`, which runs a test in each of them.

| mode       | the receiver is           | the tests' database is served            |
|------------|---------------------------|------------------------------------------|
| `single`   | a configured destination  | alone                                    |
| `endpoint` | a customer's endpoint     | alone                                    |
| `several`  | a configured destination  | beside another database                  |
| `sleeping` | a configured destination  | at visits, and sleeps between them       |
| `run`      | a configured destination  | by `relay run --until-idle`              |

A test with the decorator `modes` uses `Mode` to configure, insert and start. Without it, a test gets the modes that
need only `installation.configure` and `installation.start`.
"""

import contextlib
from collections.abc import AsyncIterator, Callable, Collection, Mapping
from dataclasses import dataclass

import pytest
from psycopg import sql

from tests.support.configuration import database_settings
from tests.support.databases import connected
from tests.support.endpoints.installation import enable
from tests.support.engine.jobs import Jobs
from tests.support.environment import POOLER
from tests.support.installation import SECRET, Installation, Replica
from tests.support.queries import Connection, until
from tests.support.receiver import Receiver

MODES = ("single", "endpoint", "several", "sleeping", "run")
#: The name of the tests' database among several.
NAME = "shop"
#: A visit finds the jobs that a test inserts. The database sleeps even between two probes of a circuit breaker.
SLEEPING = {"sleep_after_s": 0.1, "visit_s": 0.3}
_RUN = ("run", "--until-idle", "--json", "--time-limit", "5m")
_ADD_ENDPOINT = "SELECT outbox.add_endpoint(%s, %s, secret => %s)"


def _cases(gate: Collection[str], without: Collection[str]) -> list[object]:
    # A pooler leads to one database only, and keeps its sessions while that sleeps.
    left_out = {*without, "several", "sleeping"} if POOLER else without
    return [
        pytest.param(name, marks=() if name in gate else pytest.mark.long) for name in MODES if name not in left_out
    ]


def modes(*gate: str, without: Collection[str] = ()) -> pytest.MarkDecorator:
    """Runs a test in every mode but those of `without`. Only the modes of `gate` lack the marker `long`."""
    assert gate, "the gate keeps a case of each behaviour"
    assert {*gate, *without} <= {*MODES}
    return pytest.mark.parametrize("mode", _cases(gate, without), indirect=True)


@dataclass(frozen=True)
class Mode:
    """One of the `MODES`. `connections` has one for each database, and first that to the tests' database."""

    name: str
    installation: Installation
    receiver: Receiver
    connections: list[Connection]

    async def configure(self, *names: str, groups: Mapping[str, Mapping[str, object]] = {}, **settings: object) -> None:
        """Gives each name a destination, or a tenant with one endpoint, at the receiver's path /NAME.

        Each of them has these `settings`, and the secret `SECRET`.
        """
        urls = {name: self.receiver.url(f"/{name}") for name in names}
        if self.name != "endpoint":
            self.installation.configure({name: {"url": url, **settings} for name, url in urls.items()}, **groups)
            return
        # The oracle reads the job's id from a header.
        await enable(self.installation, {"reveal": ["sequence"], **settings}, **groups)
        for name, url in urls.items():
            await self.connections[0].execute(_ADD_ENDPOINT, (name, url, SECRET))

    async def insert(
        self, to: str, count: int = 1, *, entities: int = 0, into: Connection | None = None, **columns: object
    ) -> list[int]:
        """Inserts jobs for a name of `configure`, by turns for so many entities, and returns their ids."""
        address = {"destination": None, "tenant": to} if self.name == "endpoint" else {"destination": to}
        values = {"topic": "order.paid", **address, **columns}
        if entities:
            values["entity_key"] = sql.SQL(f"'entity-' || generate_series % {entities}")
        return await Jobs(into or self.connections[0]).add_many(count, **values)

    async def start(self, name: str = "one") -> Replica:
        """Starts a replica or a run. A run ends when it is idle, so insert its first jobs before."""
        replica = await self.installation.spawn(name, _RUN if self.name == "run" else ("run",))
        await replica.event("replica_started")
        return replica

    async def restart_if_run(self) -> None:
        """Lets the relay find a job that has become due since `start`. A replica needs no help, but a run has ended."""
        if self.name == "run":
            await self.installation.replicas[-1].ended()
            await self.start("next")

    async def delivered(self) -> None:
        """Waits until every job of every database is done."""
        for connection in self.connections:
            await until(connection, "SELECT NOT EXISTS (SELECT FROM outbox.job WHERE status <> 'done')")

    @property
    def option(self) -> tuple[str, ...]:
        """What a command that changes jobs needs to find the tests' database."""
        return ("--database", NAME) if self.name == "several" else ()

    async def wait_until_asleep(self) -> None:
        """If the database can sleep, waits until every replica has let go of it."""
        if self.name == "sleeping":
            await until(
                self.connections[0], "SELECT NOT EXISTS (SELECT FROM outbox.replica WHERE destinations <> '{}')"
            )


@pytest.fixture(params=_cases(["single"], without=["endpoint", "run"]))
async def mode(
    request: pytest.FixtureRequest,
    installation: Installation,
    receiver: Receiver,
    connection: Connection,
    several: Callable[..., dict[str, str]],
) -> AsyncIterator[Mode]:
    """Lets `installation` serve the tests' database in one of the `MODES`."""
    async with contextlib.AsyncExitStack() as stack:
        connections = [connection]
        if request.param == "several":
            other = several("other")
            installation.groups = database_settings({**other, NAME: installation.dsn})
            connections.append(await stack.enter_async_context(connected(other["other"])))
        elif request.param == "sleeping":
            installation.groups = {"database": SLEEPING}
        yield Mode(request.param, installation, receiver, connections)
