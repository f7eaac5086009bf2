"""The fixtures of the promises."""

from tests.support.engine.fixtures import _roles, jobs, open_database, replica, role, store  # noqa: F401 - fixtures
