from collections.abc import Iterator

import psycopg
import pytest

from tests.support.config_loading import loaded  # noqa: F401
from tests.support.django_app.project import _cluster, server  # noqa: F401
from tests.support.doc_examples.fixtures import _shop, shop, shop_owner, uncommitted_child  # noqa: F401


@pytest.fixture
def strict_mode(shop_owner: str) -> Iterator[None]:  # noqa: F811
    """Turns on strict mode in the shop database, which other tests share."""
    with psycopg.connect(shop_owner, autocommit=True) as connection:
        connection.execute("SELECT outbox.set_strict_mode('error')")
        yield
        connection.execute("SELECT outbox.set_strict_mode('off')")
