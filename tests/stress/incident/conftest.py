"""Replicas as processes."""

from tests.integration.conftest import installation  # noqa: F401 - a fixture
