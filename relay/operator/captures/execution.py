"""The statements of one step's transaction, which `relay.operator.captures.applying` runs as the tables' owner."""

from dataclasses import asdict

from relay.captures.query_definition import to_json
from relay.captures.steps import CaptureFacts, Step
from relay.database.connection.pool import Transaction
from relay.database.statements import Parameters, as_jsonb
from relay.model.captures import DeclaredCapture
from relay.text.table_names import TableName


async def lock(transaction: Transaction, step: Step) -> None:
    """Takes every lock that `execute` needs. Raises one of CONFLICT_ERRORS if a table is busy."""
    locks = step.locks
    if step.is_query:
        await transaction.fetch("query_capture_begin", {"name": step.topic, "is_removal": step.action == "remove"})
        # The plan knows only the sources' names, but not a renamed source or a new partition.
        rows = await transaction.fetch("query_capture_tables", _query_parameters(step))
        locks = {TableName(row.schema_name, row.table_name): row.is_exclusive for row in rows}
    names = {"schemas": [each.schema for each in locks], "names": [each.name for each in locks]}
    await transaction.fetch("capture_lock_target", {**names, "exclusive": list(locks.values())})
    await transaction.fetch("capture_lock", {})


async def execute(transaction: Transaction, step: Step, facts: CaptureFacts) -> None:
    """Applies a step. `facts` must have been read after `lock`."""
    if step.is_query:
        statement = "query_capture_remove" if step.action == "remove" else "query_capture_add"
        await transaction.fetch(statement, _query_parameters(step))
    if step.stops:
        await transaction.fetch("capture_remove", {"id": facts.tables[step.stops].id})
    if isinstance(step.declared, DeclaredCapture):
        options = {key: list(each) if type(each) is tuple else each for key, each in asdict(step.declared).items()}
        await transaction.fetch("capture_add", {**options, "id": facts.tables[step.table].id})


def _query_parameters(step: Step) -> Parameters:
    return {"name": step.topic, "definition": step.definition and as_jsonb(to_json(step.definition))}
