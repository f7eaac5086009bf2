"""Checks captured tables for `relay check`. Omits the problems that `relay.operator.findings` already reports."""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace

from relay.captures.listing import list_captures
from relay.captures.records import query_records
from relay.captures.truncation import Subscriber, find_mirrors
from relay.database.connection.pool import Database
from relay.model.captures import EVENTS, Capture, CaptureProblem, Declared
from relay.model.destination import Destination
from relay.operator.captures.payload_check import check_payloads
from relay.operator.captures.payload_check.payloads import (
    CapturedTable,
    Column,
    declared_table,
    parse_name,
    query_table,
)
from relay.operator.check_result import CheckResult
from relay.rules.matching.topics import matches
from relay.text.counts import pluralize
from relay.text.table_names import TableName

_SUBJECT = "captures"
# These kinds of problem matter only if a destination mirrors (keeps a copy of) the table.
_MIRROR_ONLY_PROBLEMS = frozenset({"truncated", "truncate_untracked"})


async def check_captures(
    database: Database, destinations: Sequence[Destination], declared: Sequence[Declared]
) -> list[CheckResult]:
    """Returns the problems with the captures and with destination settings that do not fit the captures' payloads.

    Also returns an "ok" result if there are captures and none of them has a problem.
    """
    listed = await list_captures(database)
    subscribers = [
        Subscriber(destination.name, destination.topics, destination.requests) for destination in destinations
    ]
    problems = [
        (capture, problem)
        for capture in listed.captures
        for problem in capture.problems
        if problem.kind not in _MIRROR_ONLY_PROBLEMS or find_mirrors(capture, subscribers)
    ]
    # `relay check` already gets the errors, truncations and missed changes from `relay.operator.findings`.
    results = [
        CheckResult(_SUBJECT, "fault" if _is_unsent(capture, problem, destinations) else "warning", problem.sentence)
        for capture, problem in problems
        if problem.level == "warning" and problem.kind not in ("truncated", "missed")
    ]
    if listed.captures and not (problems or listed.faulty_jobs):
        count = pluralize(len(listed.captures), "table")
        results.append(
            CheckResult(_SUBJECT, "ok", f"{count}: triggers fire, columns exist, and each topic has a subscriber")
        )
    present = [capture for capture in listed.captures if capture.has_triggers]
    tables = await read_tables(database, present) if present and destinations else []
    queries = [each for each in await query_records(database) if each.state != "removed"]
    tables += [query_table(each.declared, each.definition.shape) for each in queries]
    return results + _check_declared_and_applied(destinations, declared, tables)


def _is_unsent(capture: Capture, problem: CaptureProblem, destinations: Sequence[Destination]) -> bool:
    """Whether no job of the table reaches a destination, even after this configuration is synced.

    One topic without a subscriber is not enough, because the table may never have such a change. A capture with a
    tenant may be meant for customers' endpoints.
    """
    if problem.kind != "no_subscriber" or capture.subscribers or capture.tenant:
        return False
    return not any(matches(each.topics, f"{capture.topic}.{event}") for each in destinations for event in EVENTS)


def _check_declared_and_applied(
    destinations: Sequence[Destination], declared: Sequence[Declared], applied: Sequence[CapturedTable]
) -> list[CheckResult]:
    """Checks the payloads that the captures will have after `relay sync`, and then those that they have now."""
    wanted = [declared_table(each, applied) for each in declared]
    names = {each.name for each in wanted}
    results = check_payloads(destinations, [*wanted, *(each for each in applied if each.name not in names)])
    if not declared or any(each.level == "fault" for each in results):
        return results
    note = "this concerns the capture in the database, which differs from `captures` until `relay sync` applies it"
    return results + [
        replace(each, sentence=f"{each.sentence} ({note})")
        for each in check_payloads(destinations, applied)
        if each.level == "fault"
    ]


async def read_tables(database: Database, captures: Sequence[Capture]) -> list[CapturedTable]:
    """Adds each table's columns to its capture."""
    columns = defaultdict[str, dict[str, Column]](dict)
    for attribute in await database.fetch("capture_columns", {}):
        columns[attribute.table][attribute.name] = attribute.into(Column)
    return [CapturedTable(each, columns[each.table], payload_name=_payload_name(each)) for each in captures]


def _payload_name(capture: Capture) -> TableName | None:
    """A renamed table keeps its old name in payloads."""
    is_renamed = any(each.kind in ("renamed", "replaced") for each in capture.problems)
    return None if is_renamed else parse_name(capture.table)
