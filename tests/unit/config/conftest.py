"""Fixtures that write a configuration to a file and load it as `relay` does."""

from tests.support.config_loading import loaded, refused  # noqa: F401 - fixtures
