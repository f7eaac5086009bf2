"""Replicas as processes."""

from tests.support.engine.fixtures import installation  # noqa: F401 - a fixture
