"""Replicas as real processes, with the tests' PostgreSQL and a receiver on a real socket."""

from tests.support.database_list import control  # noqa: F401 - a fixture
