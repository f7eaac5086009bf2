"""The database of a shop: its user has the role `outbox_producer` and a table of its own."""

from tests.support.doc_examples.fixtures import _shop, shop, shop_owner  # noqa: F401 - fixtures
