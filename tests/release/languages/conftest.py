from tests.support.config_loading import loaded  # noqa: F401
from tests.support.django_app.project import _cluster, server  # noqa: F401
from tests.support.doc_examples.fixtures import _shop, shop, shop_owner  # noqa: F401
