"""A real store for each of two replicas."""

import pytest

from relay.database.connection.pool import Database
from tests.support.engine.stage import LEASE_S
from tests.support.engine.store import Store


@pytest.fixture
def store(connections: Database) -> Store:
    """The store of one replica."""
    return Store(connections, locked_by="one", lease_s=LEASE_S)


@pytest.fixture
def other_store(connections: Database) -> Store:
    """The store of another replica."""
    return Store(connections, locked_by="two", lease_s=LEASE_S)
