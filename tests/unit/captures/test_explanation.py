"""What the catalog says against a capture."""

from relay.captures.explanation import catalog_warnings
from relay.model.captures import CaptureWarnings


def test_a_table_that_logical_replication_writes_gets_the_statement_that_makes_its_events() -> None:
    [found] = catalog_warnings(
        "shop.orders", CaptureWarnings(None, renamed=False, children=[], subscribed=True, unsorted=None)
    )
    assert found.kind == "replicated"
    assert "ALTER TABLE shop.orders ENABLE ALWAYS TRIGGER outbox_capture_insert, ENABLE ALWAYS" in found.sentence
