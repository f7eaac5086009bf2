from tests.support.loading import loaded  # noqa: F401
from tests.support.manual.fixtures import _shop, shop, shop_owner  # noqa: F401
