"""Fixtures for tests that run replicas as real processes, against PostgreSQL and a real HTTP receiver."""

from tests.support.database_list import control  # noqa: F401 - a fixture
