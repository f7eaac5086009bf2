"""The part of `relay.captures.planning` that is specific to query captures. Performs no I/O."""

from collections.abc import Iterator, Mapping
from dataclasses import replace

from relay.captures import plan_messages as messages
from relay.captures.options import describe_differences, list_options
from relay.captures.steps import CaptureFacts, Obstacle, Step, TableFacts
from relay.model.captures import DeclaredQuery, QueryDefinition, QueryRecord
from relay.text.messages import Advice
from relay.text.table_names import ColumnName, TableName


def plan_removal(record: QueryRecord) -> Step:
    """Returns the step that removes a query capture."""
    locks = dict.fromkeys(record.declared.sources, True)
    return Step(record.topic, record.declared.table, "remove", before=record, locks=locks)


def compare(declared: DeclaredQuery, facts: CaptureFacts) -> tuple[Step, QueryRecord | None]:
    """Returns the step that would apply a query capture, and the capture's record, even if it was removed."""
    record = next((each for each in facts.queries if each.topic == declared.topic), None)
    before = record if record and record.state != "removed" else None
    step = Step(declared.topic, declared.table, "create", declared, before, locks=_find_locks(declared, before))
    step = replace(step, definition=_define(declared, record, facts))
    for table in declared.sources:
        if (found := facts.tables[table]).id is None:
            return replace(step, obstacle=found.explain_absence(table)), record
    if before is None:
        return step, record
    # A migration can invalidate an unchanged query, for example by redefining a view.
    if step.definition != before.definition or declared.topic in facts.mistakes:
        return replace(step, action="change"), record
    is_complete = before.state == "active" and declared.topic not in facts.incomplete
    return replace(step, action="keep" if is_complete else "restore"), record


def _find_locks(declared: DeclaredQuery, before: QueryRecord | None) -> dict[TableName, bool]:
    """A source gets new triggers if it has no working ones, or if its link columns change."""
    if before is None:
        return dict.fromkeys(declared.sources, False)
    old, new = (
        {table: {it.column for it in links} for table, links in each.sources.items()}
        for each in (before.declared, declared)
    )
    kept = {table for table in old if old[table] == new.get(table)}
    locks = {table: False for table in new if table not in kept or table in before.unwatched}
    return locks | {table: True for table in old if table not in kept}


def _define(declared: DeclaredQuery, record: QueryRecord | None, facts: CaptureFacts) -> QueryDefinition | None:
    """Returns the definition to store, or None if the query has to be validated first."""
    if record and not any(describe_differences(list_options(record.declared), list_options(declared))):
        declared = record.declared
    if (shape := facts.shapes.get(declared.topic)) is None:
        return record.definition if record and record.declared == declared else None
    sent_before = (*record.removed_columns, *record.definition.shape.columns) if record else ()
    return QueryDefinition(declared, shape, tuple(sorted(set(sent_before) - shape.columns.keys())))


def find_mistake(declared: DeclaredQuery, facts: CaptureFacts) -> Obstacle | None:
    """Finds a link to a column that does not exist, or else returns the mistake that validation found."""
    for column in _linked_columns(declared):
        if column.name not in facts.tables[column.table].columns:
            return Obstacle("missing_column", messages.unknown_columns(column.table, [column.name]))
    return facts.mistakes.get(declared.topic)


def find_unindexed(declared: DeclaredQuery, tables: Mapping[TableName, TableFacts]) -> Iterator[Advice]:
    """Yields a warning for each linked column without an index. The query or the link looks rows up by it."""
    for column in dict.fromkeys(_linked_columns(declared)):
        if column.name not in tables[column.table].indexed:
            yield Advice(f"no index starts with {column}, so a change reads the whole table", "create such an index")


def _linked_columns(declared: DeclaredQuery) -> Iterator[ColumnName]:
    for table, links in declared.sources.items():
        for link in links:
            yield from filter(None, (ColumnName(table, link.column), link.to))
