"""Reads the state of query captures, for findings, `relay capture` and the dashboard."""

from dataclasses import fields, replace
from datetime import datetime
from typing import Any

from relay.captures import query_problems
from relay.captures.explanation import subscribers_by_topic
from relay.database.connection.pool import Database
from relay.database.row import Row
from relay.model.captures import CaptureScan, QueryCapture


async def list_queries(database: Database, *, may_read: bool = True) -> list[QueryCapture]:
    """Returns the query captures and their problems. Pass `may_read=False` for a user who is only a producer."""
    return [await _build(database, row, may_read=may_read) for row in await database.fetch("query_status", {})]


async def read_subscribers(database: Database, capture: QueryCapture) -> dict[str, list[str]]:
    """Returns the subscribers of each of the capture's topics."""
    registry, routed = await database.transact(("registry", {}), ("routed_topics", {}))
    destinations = {each.name: each.topics for each in registry if not each.retired}
    return subscribers_by_topic(capture, destinations, {each.name for each in routed})


async def _build(database: Database, row: Row, *, may_read: bool) -> QueryCapture:
    capture = row.into(QueryCapture, scans=list(map(_parse_scan, row.scans)), subscribers=None, problems=[])
    examples = await database.fetch("query_unusable", {"name": row.topic}) if may_read and row.unusable else []
    problems = [
        *query_problems.trigger_problems(capture, row.state),
        *query_problems.refresh_problems(capture, next(((each.id, each.problem) for each in examples), None)),
    ]
    if not may_read:
        return replace(capture, problems=problems)
    by_topic = await read_subscribers(database, capture)
    subscribers = sorted({name for names in by_topic.values() for name in names})
    problems += query_problems.subscriber_problems(capture, by_topic)
    return replace(capture, subscribers=subscribers, problems=problems)


def _parse_scan(stored: dict[str, Any]) -> CaptureScan:
    values = {each.name: stored[each.name] for each in fields(CaptureScan)}
    values |= {name: datetime.fromisoformat(text) for name, text in values.items() if name.endswith("_at") and text}
    values["destination"] = values["destination"] or None
    return CaptureScan(**values)
