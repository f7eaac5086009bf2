"""Fixtures that provide a database-backed job store for each of two replicas."""

import pytest

from relay.database.connection.pool import Database
from tests.support.engine.stage import LEASE_S
from tests.support.engine.store import Store


@pytest.fixture
def store(connections: Database) -> Store:
    """The job store of the replica under test."""
    return Store(connections, locked_by="one", lease_s=LEASE_S)


@pytest.fixture
def other_store(connections: Database) -> Store:
    """The job store of a second replica."""
    return Store(connections, locked_by="two", lease_s=LEASE_S)
