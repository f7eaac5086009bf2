"""Fixtures for job stores that connect as least-privilege roles with different session defaults."""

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
from tests.support.wakes import wakes  # noqa: F401 - a fixture
