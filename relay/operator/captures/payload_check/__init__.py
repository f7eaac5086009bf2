"""Checks a destination's settings against the payloads of the captured tables that it subscribes to. No I/O.

`payloads` derives the structure of each topic's payload from the table and the capture's options. The other modules
compare one kind of setting with that structure:

    conditions  the `filter` setting and `when` conditions
    fields      the values that a request needs, without which its job becomes a dead letter
    documents   how writes and deletes identify a row
    entries     which entry of `requests` handles each topic
    stale_rows  changes that a receiver with a copy of the table would miss
"""

from collections.abc import Sequence

from relay.model.destination import Destination
from relay.operator.captures.payload_check import conditions, documents, entries, fields, stale_rows
from relay.operator.captures.payload_check.payloads import CapturedTable
from relay.operator.captures.payload_check.subscriptions import find_subscriptions
from relay.text.escaping import printable


def payload_warnings(destination: Destination, tables: Sequence[CapturedTable]) -> list[str]:
    """Returns a warning, with its correction, for each setting that does not fit a captured table."""
    subscriptions = find_subscriptions(destination, tables)
    warnings = [
        *conditions.check_filter(destination, subscriptions),
        *conditions.check_when(destination, subscriptions),
        *stale_rows.check_filtered_rows(destination, subscriptions),
        *documents.check_shared_ids(subscriptions),
    ]
    for subscription in subscriptions:
        warnings += entries.check_entries(subscription, tables)
        warnings += fields.check_fields(subscription)
        warnings += stale_rows.check_stale_rows(subscription)
        warnings += documents.check_documents(subscription)
    return [printable(f"destinations.{destination.name}.{warning}") for warning in dict.fromkeys(warnings)]
