"""Fixtures for the tests of the guarantees listed in README.md."""

from tests.support.engine.fixtures import _roles, jobs, open_database, replica, role, store  # noqa: F401 - fixtures
