"""Fixtures for an example shop database, whose user has the role `outbox_producer` and owns an `orders` table."""

from tests.support.doc_examples.fixtures import _shop, shop, shop_owner, uncommitted_child  # noqa: F401 - fixtures
