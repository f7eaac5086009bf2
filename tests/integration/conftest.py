"""Fixtures for job stores that connect as least-privilege roles with different session defaults, and `empty_log`."""

from collections.abc import Awaitable, Callable

import pytest

from tests.support.engine.fixtures import (  # noqa: F401 - fixtures
    _roles,
    connections,
    jobs,
    open_database,
    other,
    replica,
    role,
    store,
)
from tests.support.queries import Connection
from tests.support.wakes import wakes  # noqa: F401 - a fixture


@pytest.fixture(params=["DELETE FROM", "TRUNCATE"], ids=["deleted", "truncated"])
def empty_log(connection: Connection, request: pytest.FixtureRequest) -> Callable[[], Awaitable[object]]:
    """A function that empties the audit log, which must change no behavior."""
    return lambda: connection.execute(f"{request.param} outbox.operation".encode())
