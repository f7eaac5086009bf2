"""The fixtures of the promises."""

from tests.support.modes import mode  # noqa: F401 - a fixture
