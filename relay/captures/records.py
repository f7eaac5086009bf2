"""Reads the record of each capture, which outlasts the capture's triggers; see schema/capture_record.sql."""

from relay.database.connection.pool import Database, Transaction
from relay.model.captures import CaptureRecord


async def capture_records(database: Database | Transaction) -> list[CaptureRecord]:
    """Returns one record per table name that has or had a capture. Any of the outbox's three roles may call this."""
    return [row.into(CaptureRecord) for row in await database.fetch("capture_records", {})]
