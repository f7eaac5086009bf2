"""Checks a destination's settings against the payloads of the captured tables that it subscribes to. No I/O.

`payloads` derives the structure of each topic's payload from the table and the capture's options. The other modules
compare one kind of setting with that structure:

    conditions  the `filter` setting and `when` conditions
    fields      the values that a request needs, without which its job becomes a dead letter
    stale_rows  changes that cause no DELETE request, although the destination sends such requests

A result states only what the relay will do. What a receiver makes of a request is unknown, so no result depends on it.
"""

from collections.abc import Sequence

from relay.model.destination import Destination
from relay.operator.captures.payload_check import conditions, fields, stale_rows
from relay.operator.captures.payload_check.payloads import CapturedTable
from relay.operator.captures.payload_check.subscriptions import PayloadIndex
from relay.operator.check_result import CheckResult
from relay.text.escaping import printable


def check_payloads(destinations: Sequence[Destination], tables: Sequence[CapturedTable]) -> list[CheckResult]:
    """Returns a result, with its correction, for each setting that does not fit a captured table."""
    results, index = [], PayloadIndex(tables)
    for destination in destinations:
        subscriptions = index.find_subscriptions(destination)
        problems = [
            *conditions.check_filter(destination, subscriptions),
            *conditions.check_when(destination, subscriptions),
            *fields.check_fields(subscriptions),
            *(problem for each in subscriptions for problem in stale_rows.check_stale_rows(each)),
        ]
        results += [
            CheckResult("configuration", level, printable(f"destinations.{destination.name}.{message}"))
            for level, message in dict.fromkeys(problems)
        ]
    return results
