"""Shared fixtures: one PostgreSQL server per test process, and a migrated database that is emptied between tests."""

import fcntl
import functools
import gc
import signal
from collections.abc import AsyncIterator, Callable, Generator, Iterator
from itertools import count
from pathlib import Path

import psycopg
import pytest
from hypothesis import HealthCheck, settings

from relay.database.schema.migrate import migrate
from relay.local.sandbox import Sandbox
from tests.support.environment import COLLATION, MAJOR, NO_AUTOVACUUM_RUNS, OPTIONS, POOLER, new_sandbox
from tests.support.fixtures import installation  # noqa: F401 - a fixture
from tests.support.heartbeats import keep_replicas_alive
from tests.support.modes import mode  # noqa: F401 - a fixture
from tests.support.pgpool import pgpool
from tests.support.pooler import pgbouncer
from tests.support.postgres import Postgres
from tests.support.postgres_versions import binaries
from tests.support.queries import Connection
from tests.support.receiver import Receiver
from tests.support.reset import Resetter
from tests.support.template_cache import FOLDER_VARIABLE, cache_templates

#: The order in which test directories run. Slow tests run first, so that the workers finish at about the same time. The
#: growth tests are one file that occupies a worker for minutes. The receiver tests run late, because their replica
#: keeps polling until the session ends.
ORDER = {"integration/growth": 0, "guarantees": 1, "system": 1, "integration": 2, "system/receivers": 3, "unit": 4}
STRESS = Path(__file__).with_name("stress")

# One test file loads this package as a plugin, which would fail if another file had already imported it normally.
pytest.register_assert_rewrite("relay.testing")

# Make Hypothesis try the same examples in every run. Also remove its default deadline of 200 ms per example, which any
# example can exceed on a busy machine.
settings.register_profile("repeatable", derandomize=True, deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("repeatable")

# A shell starts background commands with SIGINT ignored. Restore the default handler, or the tests' subprocesses would
# inherit that setting and ignore Ctrl-C.
if signal.getsignal(signal.SIGINT) == signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Iterator[None]:
    """Speeds up garbage collection by excluding the collected modules and tests, which live until the session ends."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector: pytest.Collector) -> Generator[None, pytest.CollectReport, object]:
    """Lets one worker at a time import a test file, so that only the first compiles it and its imports."""
    if not isinstance(collector, pytest.Module):
        return (yield)
    with collector.path.open() as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        return (yield)


@pytest.hookimpl(wrapper=True, specname="pytest_collection_modifyitems")
def pytest_take_turns() -> Iterator[None]:
    """Lets one worker at a time run Hypothesis's hook, which parses every imported module and caches the result."""
    with Path(__file__).open() as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        return (yield)


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Sorts the tests by ORDER. If RELAY_TEST_POOLER is set, deselects the tests that would not use the pooler."""

    @functools.cache
    def place(file: Path) -> int:
        tier, folder, *_ = file.relative_to(Path(__file__).parent).parts
        return ORDER.get(f"{tier}/{folder}", ORDER.get(tier, 0))

    if POOLER:
        items[:] = [item for item in items if "pooled" in item.fixturenames]
    items.sort(key=lambda item: place(item.path))


@pytest.fixture(scope="session", autouse=True)
def _templates_compiled_once(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv(FOLDER_VARIABLE, str(tmp_path_factory.mktemp("templates")))
        with cache_templates():
            yield


@pytest.fixture(scope="session")
def sandbox() -> Iterator[Sandbox]:
    """Provides a temporary directory and child processes that are cleaned up at exit, even if pytest is killed."""
    with new_sandbox() as sandbox:
        yield sandbox


@pytest.fixture(scope="session")
def postgres(request: pytest.FixtureRequest, sandbox: Sandbox) -> Iterator[Postgres]:
    """The embedded PostgreSQL server, or a server of the major version in RELAY_TEST_POSTGRES.

    A test that stops the server must start it again. Autovacuum runs only if the session contains nothing but stress
    tests, which need a realistic server.
    """
    is_stress = all(STRESS in item.path.parents for item in request.session.items)
    options = OPTIONS if is_stress else OPTIONS | NO_AUTOVACUUM_RUNS
    with Postgres(
        sandbox, binaries=binaries(MAJOR), options=options, tcp=True, collation=COLLATION, quick_sessions=not is_stress
    ) as postgres:
        yield postgres


@pytest.fixture(scope="session")
async def template(postgres: Postgres) -> str:
    """The name of a migrated template database. Tests copy it and must not connect to it."""
    await migrate(postgres.create_database("template_relay"))
    return "template_relay"


@pytest.fixture(scope="session")
def migrated(postgres: Postgres, template: str) -> str:
    """The DSN of the database that the tests share."""
    return postgres.create_database("relay", template=template)


@pytest.fixture(scope="session")
async def with_indexes(postgres: Postgres, template: str) -> str:
    """The DSN of the database that the endpoint tests share, so that the endpoint indexes are built only once."""
    dsn = postgres.create_database("of_tenants", template=template)
    await migrate(dsn, endpoints=True)
    return dsn


@pytest.fixture(scope="session")
def _pooler(sandbox: Sandbox, migrated: str) -> Iterator[str | None]:
    if not POOLER:
        yield None
        return
    users = [f"relay_{role}" for role in ("plain", "repeatable_read", "hostile")]
    with pgpool(sandbox, migrated) if POOLER == "pgpool" else pgbouncer(sandbox, migrated, users=users) as dsn:
        yield dsn


@pytest.fixture(scope="session")
async def resetter() -> AsyncIterator[Resetter]:
    """Empties a database that exists until the session ends."""
    async with Resetter() as resetter:
        yield resetter


@pytest.fixture
async def database(migrated: str, resetter: Resetter) -> str:
    """The DSN of a migrated database without jobs, attempts or destinations."""
    await resetter.empty(migrated)
    return migrated


@pytest.fixture
async def pooled(database: str, _pooler: str | None) -> str:
    """The DSN that the relay uses for `database`. It goes through a pooler if RELAY_TEST_POOLER is set."""
    return _pooler or database


@pytest.fixture
async def connection(database: str) -> AsyncIterator[Connection]:
    """An autocommit connection to `database`."""
    async with await psycopg.AsyncConnection.connect(database, autocommit=True) as connection:
        yield connection


@pytest.fixture
async def _replica_heartbeats(database: str) -> AsyncIterator[None]:
    """Refreshes the heartbeats of the rows that a test inserts into `outbox.replica`, so that they do not expire."""
    async with keep_replicas_alive(database):
        yield


@pytest.fixture
async def receiver() -> AsyncIterator[Receiver]:
    """An HTTP receiver that records requests, and accepts them all unless the test sets `responder`."""
    async with Receiver() as receiver:
        yield receiver


@pytest.fixture(scope="session")
def _numbers() -> Iterator[int]:
    return count(1)


@pytest.fixture
def new_database(postgres: Postgres, _numbers: Iterator[int]) -> str:
    """The DSN of a new, empty and unmigrated database that no other test uses."""
    return postgres.create_database(f"new_{next(_numbers)}")


@pytest.fixture
def several(postgres: Postgres, template: str, _numbers: Iterator[int]) -> Iterator[Callable[..., dict[str, str]]]:
    """A factory that creates a new migrated database for each given name, and returns the DSNs by name."""
    created = []

    def create(name: str) -> str:
        created.append(f"{name}_{next(_numbers)}")
        return postgres.create_database(created[-1], template=template)

    yield lambda *names: {name: create(name) for name in names}
    # Drop the databases now, because deleting a hundred databases at the end of the session would take minutes.
    with psycopg.connect(postgres.dsn(), autocommit=True) as connection:
        for name in created:
            connection.execute(f'DROP DATABASE IF EXISTS "{name}" WITH (FORCE)')
