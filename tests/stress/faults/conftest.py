"""Each fault has a PostgreSQL of its own; what was observed is printed at the end."""

from collections.abc import AsyncIterator, Callable, Iterator

import psycopg
import pytest

from relay.database.schema.migrate import migrate
from relay.local.sandbox import Sandbox
from tests.stress.chaos.oracle import Verdict
from tests.stress.faults import namespace
from tests.stress.faults.bench import Bench
from tests.stress.faults.harness import Harness, harness
from tests.support.majors import binaries
from tests.support.postgres import Postgres
from tests.support.receiver import Receiver
from tests.support.surroundings import MAJOR, OPTIONS

Report = Callable[..., None]
_OBSERVED = pytest.StashKey[list[str]]()


def pytest_configure(config: pytest.Config) -> None:
    """Names the marker of the faults in the short form."""
    config.addinivalue_line("markers", "quick: also in the short form, QUICK=1")


@pytest.fixture
def sandbox() -> Iterator[Sandbox]:
    """A folder and processes of this fault's."""
    namespace.enter()
    with Sandbox() as sandbox:
        yield sandbox


@pytest.fixture
def server(sandbox: Sandbox) -> Iterator[Postgres]:
    """A PostgreSQL that also listens where only the replicas look for it."""
    options = {**OPTIONS, "listen_addresses": "127.0.0.1,127.0.0.2"}
    with Postgres(sandbox, binaries=binaries(MAJOR), options=options, tcp=True) as server:
        yield server


@pytest.fixture
async def running(sandbox: Sandbox, server: Postgres) -> AsyncIterator[Harness]:
    """A run whose replicas reach the database at 127.0.0.2."""
    dsn = server.create_database("faults")
    async with harness(sandbox, server, dsn, host="127.0.0.2") as running:
        yield running


@pytest.fixture
async def bench(sandbox: Sandbox, server: Postgres) -> AsyncIterator[Bench]:
    """A bench on an empty database. The test starts its replicas."""
    dsn = server.create_database("faults")
    await migrate(dsn)
    async with await psycopg.AsyncConnection.connect(dsn, autocommit=True) as connection, Receiver() as receiver:
        await connection.execute("INSERT INTO outbox.destination (name) VALUES ('shop')")
        yield Bench(sandbox, dsn, connection, receiver)


@pytest.fixture
def report(request: pytest.FixtureRequest) -> Report:
    """Keeps what was observed, for the end of the run."""
    observed = request.config.stash.setdefault(_OBSERVED, [])

    def keep(verdict: Verdict, recovery_s: float, within_s: float) -> None:
        observed.append(
            f"{request.node.name}: recovered in {recovery_s:.1f} s (bound {within_s:g} s); {verdict.jobs} jobs,"
            f" {verdict.lost} lost, {verdict.inversions} inversions, {verdict.duplicates} duplicates"
            f" (bound {verdict.in_flight_at_kills})"
        )

    return keep


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Prints what was observed."""
    for line in terminalreporter.config.stash.get(_OBSERVED, []):
        terminalreporter.write_line(line)
