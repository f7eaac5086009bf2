"""A database with endpoints enabled and no replica, and the tenants acme and globex."""

from tests.support.endpoints.fixtures import acme, database, globex, installation  # noqa: F401 - fixtures
from tests.support.fake_dns import names  # noqa: F401 - a fixture
from tests.support.wakes import wakes  # noqa: F401 - a fixture
