"""The part of `relay.captures.planning` that is specific to table captures. Performs no I/O."""

from dataclasses import replace

from relay.captures import plan_messages as messages
from relay.captures.steps import CaptureFacts, Obstacle, Step, TableFacts
from relay.model.captures import CaptureRecord, DeclaredCapture


def plan_removal(record: CaptureRecord) -> Step:
    """Returns the step that removes a table capture."""
    table = record.declared.table
    step = Step(record.topic, table, "remove", before=record)
    return step if record.state == "gone" else replace(step, stops=table, locks={table: True})


def compare(declared: DeclaredCapture, facts: CaptureFacts) -> tuple[Step, CaptureRecord | None]:
    """Returns the step that would apply a table capture, and the table's record, even if its capture was removed."""
    step = Step(declared.topic, declared.table, "create", declared, locks={declared.table: False})
    if (table := facts.tables[declared.table]).id is None:
        return replace(step, obstacle=table.explain_absence(declared.table)), None
    replaced = next((each for each in facts.records if each.table == table.replaces), None)
    record = replaced or next((each for each in facts.records if each.declared.table == declared.table), None)
    if record is None or record.state == "removed":
        return step, record
    step = replace(step, before=record)
    if replaced:
        step = replace(step, stops=replaced.declared.table, locks={replaced.declared.table: True, **step.locks})
    if step.differences:
        return replace(step, action="change"), record
    if record.state != "active":
        return replace(step, action="restore"), record
    return replace(step, action="change" if record.key != table.key or table.is_renamed else "keep"), record


def find_mistake(declared: DeclaredCapture, table: TableFacts) -> Obstacle | None:
    """Finds the common reasons for which outbox.capture fails, so that they need no lock and show in a dry run."""
    named = [*(declared.columns or ()), *(declared.changed or ()), *(declared.as_text or ()), declared.tenant]
    if unknown := [name for name in dict.fromkeys(named) if name is not None and name not in table.columns]:
        return Obstacle("missing_column", messages.unknown_columns(declared.table, unknown))
    return None if table.key else Obstacle("missing_key", messages.no_key(declared))
