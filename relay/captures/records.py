"""Reads the record of each capture, which outlasts the capture's triggers; see schema/capture_record.sql."""

import json
from itertools import compress

from relay.captures.query_definition import from_json
from relay.database.connection.pool import Database, Transaction
from relay.database.row import Row
from relay.model.captures import CaptureRecord, QueryRecord


async def capture_records(database: Database | Transaction) -> list[CaptureRecord]:
    """Returns one record per table name that has or had a capture. Any of the outbox's three roles may call this."""
    return [row.into(CaptureRecord) for row in await database.fetch("capture_records", {})]


async def query_records(database: Database | Transaction) -> list[QueryRecord]:
    """Returns one record per query capture that exists or existed. Any of the outbox's three roles may call this."""
    return [_build_query_record(row) for row in await database.fetch("query_records", {})]


def _build_query_record(row: Row) -> QueryRecord:
    definition = from_json(row.name, json.loads(row.definition))
    return QueryRecord(definition, row.state, row.login, tuple(compress(definition.declared.sources, row.is_unwatched)))
