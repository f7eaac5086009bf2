"""Warnings about a captured table, based on the PostgreSQL system catalog."""

from relay.captures.explanation import catalog_warnings
from relay.model.captures import CaptureWarnings


def test_warning_for_a_logically_replicated_table_suggests_enable_always_trigger() -> None:
    [found] = catalog_warnings(
        "shop.orders", CaptureWarnings(None, renamed=False, children=[], subscribed=True, unsorted=None)
    )
    assert found.kind == "replicated"
    assert "ALTER TABLE shop.orders ENABLE ALWAYS TRIGGER outbox_capture_insert, ENABLE ALWAYS" in found.sentence
