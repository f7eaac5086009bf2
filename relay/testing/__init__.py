"""A pytest plugin that runs a real relay against the database of the application under test.

See docs/produce/testing.md.

pytest_plugins = ["relay.testing"]
"""

import contextlib
import signal
from collections.abc import Iterator

import pytest

from relay.errors import RelayError
from relay.local.sandbox import Sandbox
from relay.testing.database import Destinations, database_lock, libpq_dsn
from relay.testing.endpoints import Endpoints
from relay.testing.fixture import Outbox as Outbox  # re-exported for type annotations in tests


@pytest.fixture(scope="session")
def outbox_dsn() -> str:
    """The DSN of the application's test database. Define your own fixture with this name."""
    pytest.fail("define a session fixture outbox_dsn that returns the DSN of your test database", pytrace=False)


@pytest.fixture(scope="session")
def outbox_destinations() -> Destinations:
    """Maps each destination name to its topics or settings. Override this fixture to define your destinations."""
    return {"test": ["*"]}


@pytest.fixture(scope="session")
def outbox_endpoints() -> Endpoints:
    """The topics available to customer endpoints, or `endpoints` settings. Override this fixture to test endpoints."""
    return []


@pytest.fixture(scope="session")
def outbox_strict_mode() -> str | None:
    """Override this fixture to return "error" or "warn", which checks tests that use `outbox` for producer mistakes."""
    return None


@pytest.fixture(scope="session")
def _outbox(outbox_dsn: str, outbox_destinations: Destinations, outbox_endpoints: Endpoints) -> Iterator[Outbox]:
    if not hasattr(signal, "SIGKILL"):
        pytest.fail("the relay needs Linux or macOS: on Windows, run this test in WSL 2 or Docker", pytrace=False)
    with (
        _fail_without_traceback(),
        Sandbox() as sandbox,
        contextlib.closing(Outbox(libpq_dsn(outbox_dsn), sandbox, outbox_destinations, outbox_endpoints)) as instance,
    ):
        yield instance


@pytest.fixture
def _outbox_turn(outbox_dsn: str) -> Iterator[None]:
    """Holds the database lock for one test, because jobs from concurrent test processes cannot be told apart."""
    with _fail_without_traceback(), database_lock(libpq_dsn(outbox_dsn)):
        yield


@pytest.fixture(autouse=True)
def _outbox_early_turn(request: pytest.FixtureRequest) -> None:
    """Acquires the database lock before the test's other fixtures, which may insert jobs or truncate tables."""
    is_parallel = hasattr(request.config, "workerinput")  # pytest-xdist
    if ("outbox_dsn" if is_parallel else "_outbox") in request.fixturenames:
        request.getfixturevalue("_outbox_turn")


@pytest.fixture
def outbox(_outbox: Outbox, _outbox_turn: None, outbox_strict_mode: str | None) -> Iterator[Outbox]:
    """A running relay that delivers the jobs that the test commits."""
    with _fail_without_traceback():
        try:
            _outbox.begin(outbox_strict_mode)
            yield _outbox
        finally:
            _outbox.end()


@contextlib.contextmanager
def _fail_without_traceback() -> Iterator[None]:
    """Turns a RelayError into a test failure without a traceback, which would print arguments such as the DSN."""
    try:
        yield
    except RelayError as error:
        raise pytest.fail.Exception(str(error), pytrace=False) from None
