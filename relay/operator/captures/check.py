"""Checks captured tables for `relay check`. Omits the problems that `relay.operator.findings` already reports."""

from collections import defaultdict
from collections.abc import Sequence

from relay.captures.listing import list_captures
from relay.captures.truncation import Subscriber, find_mirrors
from relay.database.connection.pool import Database
from relay.model.captures import Capture
from relay.model.destination import Destination
from relay.operator.captures.payload_check import payload_warnings
from relay.operator.captures.payload_check.payloads import CapturedTable, Column
from relay.operator.check_result import CheckResult
from relay.text.counts import pluralize

_SUBJECT = "captures"
# These kinds of problem matter only if a destination mirrors (keeps a copy of) the table.
_MIRROR_ONLY_PROBLEMS = frozenset({"truncated", "truncate_untracked"})


async def check_captures(database: Database, destinations: Sequence[Destination]) -> list[CheckResult]:
    """Returns warnings about the captures and about destination settings that do not fit the captures' payloads.

    Also returns an "ok" result if there are captures and none of them has a problem.
    """
    listed = await list_captures(database)
    subscribers = [
        Subscriber(destination.name, destination.topics, destination.requests) for destination in destinations
    ]
    problems = [
        problem
        for capture in listed.captures
        for problem in capture.problems
        if problem.kind not in _MIRROR_ONLY_PROBLEMS or find_mirrors(capture, subscribers)
    ]
    # Errors and truncations are omitted, because `relay check` already gets them from `relay.operator.findings`.
    results = [
        CheckResult(_SUBJECT, problem.level, problem.sentence)
        for problem in problems
        if problem.level == "warning" and problem.kind != "truncated"
    ]
    if listed.captures and not (problems or listed.faulty_jobs):
        count = pluralize(len(listed.captures), "table")
        results.append(
            CheckResult(_SUBJECT, "ok", f"{count}: triggers fire, columns exist, and each topic has a subscriber")
        )
    tables = await read_tables(database, listed.captures) if listed.captures and destinations else []
    return results + [
        CheckResult("configuration", "warning", warning)
        for destination in destinations
        for warning in payload_warnings(destination, tables)
    ]


async def read_tables(database: Database, captures: Sequence[Capture]) -> list[CapturedTable]:
    """Adds each table's columns and unique indexes to its capture."""
    attributes, indexes = await database.transact(("capture_columns", {}), ("capture_unique_keys", {}))
    columns = defaultdict[str, dict[str, Column]](dict)
    for attribute in attributes:
        columns[attribute.table][attribute.name] = attribute.into(Column)
    unique_keys = defaultdict[str, list[list[str]]](list)
    for index in indexes:
        unique_keys[index.table].append(index.columns)
    return [CapturedTable(each, columns[each.table], unique_keys[each.table]) for each in captures]
