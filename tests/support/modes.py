"""The relay's deployment modes, and the `mode` fixture that runs a test in each of them.

| Mode       | Receiver                 | How the test database is served            |
|------------|--------------------------|--------------------------------------------|
| `single`   | a configured destination | as the only database                       |
| `endpoint` | a customer endpoint      | as the only database                       |
| `several`  | a configured destination | together with a second database            |
| `sleeping` | a configured destination | asleep, with periodic visits to find work  |
| `run`      | a configured destination | by `relay run --until-idle`                |

A test decorated with `modes` must use `Mode` to configure the relay, insert jobs and start replicas. Without the
decorator, the fixture selects only the modes that work with `installation.configure` and `installation.start`.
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
#: The name of the test database in mode `several`.
NAME = "shop"
#: Frequent visits find the jobs that a test inserts. The database falls asleep even between circuit breaker probes.
SLEEPING = {"sleep_after_s": 0.1, "visit_s": 0.3}
_RUN = ("run", "--until-idle", "--json", "--time-limit", "5m")
_ADD_ENDPOINT = "SELECT outbox.add_endpoint(%s, %s, secret => %s)"


def _cases(gate: Collection[str], without: Collection[str]) -> list[object]:
    # A pooler serves only one database, and keeps its server sessions open while that database sleeps.
    left_out = {*without, "several", "sleeping"} if POOLER else without
    return [
        pytest.param(name, marks=() if name in gate else pytest.mark.long) for name in MODES if name not in left_out
    ]


def modes(*gate: str, without: Collection[str] = ()) -> pytest.MarkDecorator:
    """Runs a test in every mode except those in `without`. Modes that are not in `gate` are marked `long`."""
    assert gate, "the gate keeps a case of each behaviour"
    assert {*gate, *without} <= {*MODES}
    return pytest.mark.parametrize("mode", _cases(gate, without), indirect=True)


@dataclass(frozen=True)
class Mode:
    """One of the `MODES`. `connections` has one connection per database, starting with the test database."""

    name: str
    installation: Installation
    receiver: Receiver
    connections: list[Connection]

    async def configure(self, *names: str, groups: Mapping[str, Mapping[str, object]] = {}, **settings: object) -> None:
        """Creates a destination, or a tenant with one endpoint, for each name, at the receiver's path /NAME.

        Each destination or endpoint gets `settings` and the signing secret `SECRET`.
        """
        urls = {name: self.receiver.url(f"/{name}") for name in names}
        if self.name != "endpoint":
            self.installation.configure({name: {"url": url, **settings} for name, url in urls.items()}, **groups)
            return
        # The oracle needs the job id, which endpoints get in `Relay-Sequence` only if it is revealed.
        await enable(self.installation, {"reveal": ["sequence"], **settings}, **groups)
        for name, url in urls.items():
            await self.connections[0].execute(_ADD_ENDPOINT, (name, url, SECRET))

    async def insert(
        self, to: str, count: int = 1, *, entities: int = 0, into: Connection | None = None, **columns: object
    ) -> list[int]:
        """Inserts jobs for the destination or tenant `to`, round-robin over `entities` keys. Returns their ids."""
        address = {"destination": None, "tenant": to} if self.name == "endpoint" else {"destination": to}
        values = {"topic": "order.paid", **address, **columns}
        if entities:
            values["entity_key"] = sql.SQL(f"'entity-' || generate_series % {entities}")
        return await Jobs(into or self.connections[0]).add_many(count, **values)

    async def start(self, name: str = "one") -> Replica:
        """Starts a replica. In mode `run` the process exits when idle, so insert the first jobs beforehand."""
        replica = await self.installation.spawn(name, _RUN if self.name == "run" else ("run",))
        try:
            await replica.event("replica_started")
        except AssertionError:
            # A run that finds nothing to do can finish before it logs its start.
            if self.name != "run" or not replica.logged("replica_stopped"):
                raise
        return replica

    async def restart_if_run(self) -> None:
        """In mode `run`, waits for the process to exit and starts a new one, to pick up jobs that became due later."""
        if self.name == "run":
            await self.installation.replicas[-1].ended()
            await self.start("next")

    async def delivered(self) -> None:
        """Waits until every job of every database is done."""
        for connection in self.connections:
            await until(connection, "SELECT NOT EXISTS (SELECT FROM outbox.job WHERE status <> 'done')")

    @property
    def option(self) -> tuple[str, ...]:
        """The `--database` option that a modifying command needs to select the test database, if any."""
        return ("--database", NAME) if self.name == "several" else ()

    async def wait_until_asleep(self) -> None:
        """In mode `sleeping`, waits until the database is asleep on every replica."""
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
