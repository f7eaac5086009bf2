"""Reads the facts for planning, and finds the declared captures that are not applied."""

from collections.abc import Sequence

from relay.captures.planning import plan
from relay.captures.records import capture_records, query_records
from relay.captures.steps import CaptureFacts, CaptureRequest, Step, TableFacts
from relay.database.connection.pool import Database, Transaction
from relay.database.statements import as_jsonb
from relay.model.captures import Declared, DeclaredQuery
from relay.text.table_names import TableName


async def read_facts(database: Database | Transaction, request: CaptureRequest) -> CaptureFacts:
    """Locks no table of the application. Any of the outbox's three roles may call this."""
    records, queries = await capture_records(database), await query_records(database)
    names = {each.table for each in request.declared}
    names |= {each.declared.table for each in records if each.topic in request.drop or each.state == "replaced"}
    names |= {table for each in request.declared if isinstance(each, DeclaredQuery) for table in each.sources}
    names |= {table for each in queries for table in each.declared.sources}
    parameters = {"schemas": [each.schema for each in names], "names": [each.name for each in names]}
    rows = await database.fetch("declared_tables", parameters) if names else []
    tables = {TableName(row.schema_name, row.table_name): row.into(TableFacts) for row in rows}
    return CaptureFacts(records, tables, queries)


def to_parameter(declared: Sequence[Declared]) -> object:
    """Returns the `captures` parameter of any_capture_unapplied.sql."""
    return as_jsonb([{"schema": each.table.schema, "name": each.table.name, "topic": each.topic} for each in declared])


async def find_unapplied(database: Database, declared: Sequence[Declared]) -> list[Step]:
    """Returns the steps that a `relay sync` without options would plan. Runs no statement if nothing is declared."""
    request = CaptureRequest(declared)
    steps = plan(request, await read_facts(database, request)) if declared else []
    return [step for step in steps if step.action != "keep"]
