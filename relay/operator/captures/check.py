"""Checks the captured tables, beyond what the findings say about them."""

from collections import defaultdict
from collections.abc import Sequence

from relay.captures.listing import list_captures
from relay.captures.truncation import Subscriber, find_mirrors
from relay.database.connection.pool import Database
from relay.model.captures import Capture
from relay.model.destination import Destination
from relay.operator.captures.conditions import mismatched_conditions
from relay.operator.check_result import CheckResult
from relay.operator.config_warnings import check_deleted_row_bodies, check_deleted_row_conditions, check_unused_requests
from relay.text.counts import pluralize

_SUBJECT = "captures"
# These problems matter only if a destination keeps a copy of the table.
_OF_MIRRORED = frozenset({"truncated", "truncate_untracked"})


async def check_captures(database: Database, destinations: Sequence[Destination]) -> list[CheckResult]:
    """Returns the warnings about captures and their `requests`, or one "ok"; nothing without captures."""
    listed = await list_captures(database)
    subscribers = [Subscriber(each.name, each.topics, each.requests) for each in destinations]
    problems = [
        each
        for capture in listed.captures
        for each in capture.problems
        if each.kind not in _OF_MIRRORED or find_mirrors(capture, subscribers)
    ]
    # Findings report the faults and a TRUNCATE.
    found = [
        CheckResult(_SUBJECT, each.level, each.sentence)
        for each in problems
        if each.level == "warning" and each.kind != "truncated"
    ]
    if listed.captures and not (problems or listed.faulty_jobs):
        tables = pluralize(len(listed.captures), "table")
        found.append(
            CheckResult(_SUBJECT, "ok", f"{tables}: triggers fire, columns exist, and each topic has a subscriber")
        )
    for each in destinations:
        found += [*check_unused_requests(each, listed.captures), *check_deleted_row_bodies(each, listed.captures)]
        found += check_deleted_row_conditions(each, listed.captures)
    return found + await _check_conditions(database, destinations, listed.captures)


async def _check_conditions(
    database: Database, destinations: Sequence[Destination], captures: Sequence[Capture]
) -> list[CheckResult]:
    conditional = [each for each in destinations if any(entry.when for entry in each.requests)]
    if not (conditional and captures):
        return []
    columns = defaultdict[str, dict[str, str | None]](dict)
    for row in await database.fetch("capture_columns", {}):
        columns[row.table][row.name] = row.json_type
    return [
        verdict
        for each in conditional
        for capture in captures
        for verdict in mismatched_conditions(each, capture, columns[capture.table])
    ]
