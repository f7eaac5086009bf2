"""Job store fixtures that use the test database."""

from tests.support.engine.fixtures import _roles, jobs, open_database, other, replica, role, store

__all__ = ["_roles", "jobs", "open_database", "other", "replica", "role", "store"]
