"""Fixtures for the endpoint tests: a database with endpoints enabled, no running relay, and two tenants."""

from tests.support.endpoints.fixtures import acme, database, globex, installation  # noqa: F401 - fixtures
from tests.support.fake_dns import names  # noqa: F401 - a fixture
from tests.support.wakes import wakes  # noqa: F401 - a fixture
