"""Reads the facts for planning, and finds the declared captures that are not applied."""

from collections.abc import Sequence

from relay.captures.planning import CaptureFacts, CaptureRequest, Step, TableFacts, plan, table_of
from relay.captures.records import capture_records
from relay.database.connection.pool import Database, Transaction
from relay.database.statements import as_jsonb
from relay.model.captures import DeclaredCapture
from relay.text.table_names import TableName


async def read_facts(database: Database | Transaction, request: CaptureRequest) -> CaptureFacts:
    """Locks no table of the application. Any of the outbox's three roles may call this."""
    records = await capture_records(database)
    names = {each.table for each in request.declared}
    names |= {table_of(each) for each in records if each.topic in request.drop or each.state == "replaced"}
    parameters = {"schemas": [each.schema for each in names], "names": [each.name for each in names]}
    rows = await database.fetch("declared_tables", parameters) if names else []
    return CaptureFacts(records, {TableName(row.schema_name, row.table_name): row.into(TableFacts) for row in rows})


def to_parameter(declared: Sequence[DeclaredCapture]) -> object:
    """Returns the `captures` parameter of any_capture_unapplied.sql."""
    return as_jsonb([{"schema": each.table.schema, "name": each.table.name, "topic": each.topic} for each in declared])


async def find_unapplied(database: Database, declared: Sequence[DeclaredCapture]) -> list[Step]:
    """Returns the steps that a `relay sync` without options would plan. Runs no statement if nothing is declared."""
    request = CaptureRequest(declared)
    steps = plan(request, await read_facts(database, request)) if declared else []
    return [step for step in steps if step.action != "keep"]
