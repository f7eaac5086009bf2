"""The fixtures of the promises."""

from tests.system.runtime.conftest import installation, mode  # noqa: F401 - fixtures
