from tests.system.credentials.conftest import sender  # noqa: F401
from tests.system.producers.conftest import _shop, shop, shop_owner  # noqa: F401
from tests.unit.config.conftest import loaded  # noqa: F401
