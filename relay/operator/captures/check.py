"""Checks captured tables for `relay check`. Omits the problems that `relay.operator.findings` already reports."""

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
# These kinds of problem matter only if a destination mirrors (keeps a copy of) the table.
_MIRROR_ONLY_PROBLEMS = frozenset({"truncated", "truncate_untracked"})


async def check_captures(database: Database, destinations: Sequence[Destination]) -> list[CheckResult]:
    """Returns warnings about the captures and the destinations' request templates.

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
        tables = pluralize(len(listed.captures), "table")
        results.append(
            CheckResult(_SUBJECT, "ok", f"{tables}: triggers fire, columns exist, and each topic has a subscriber")
        )
    for destination in destinations:
        results += [
            *check_unused_requests(destination, listed.captures),
            *check_deleted_row_bodies(destination, listed.captures),
        ]
        results += check_deleted_row_conditions(destination, listed.captures)
    return results + await _check_conditions(database, destinations, listed.captures)


async def _check_conditions(
    database: Database, destinations: Sequence[Destination], captures: Sequence[Capture]
) -> list[CheckResult]:
    conditional = [destination for destination in destinations if any(entry.when for entry in destination.requests)]
    if not (conditional and captures):
        return []
    columns = defaultdict[str, dict[str, str | None]](dict)
    for row in await database.fetch("capture_columns", {}):
        columns[row.table][row.name] = row.json_type
    return [
        result
        for destination in conditional
        for capture in captures
        for result in mismatched_conditions(destination, capture, columns[capture.table])
    ]
