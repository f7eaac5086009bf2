"""Replicas as real processes, with the tests' PostgreSQL and a receiver on a real socket."""

from tests.support.listing import control  # noqa: F401 - a fixture
