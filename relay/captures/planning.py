"""Compares the declared captures with the database, and decides what a deployment may change. Performs no I/O.

A stale file looks like an intended change. A step that removes a capture, or sends a removed column again, therefore
needs an explicit option, and a starting replica changes no capture at all.
"""

from dataclasses import replace

from relay.captures import plan_messages as messages
from relay.captures import query_planning, table_planning
from relay.captures.steps import CaptureFacts, CaptureRequest, Obstacle, Step
from relay.model.captures import CaptureRecord, Declared, DeclaredCapture, DeclaredQuery, QueryRecord, Record


def plan(request: CaptureRequest, facts: CaptureFacts) -> list[Step]:
    """Returns a step for each capture to remove, followed by the steps for each declared capture."""
    declared_tables = {each.table for each in request.declared if isinstance(each, DeclaredCapture)}
    dropped = [each for each in facts.all_records if each.topic in request.drop and each.state != "removed"]
    removals = [
        query_planning.plan_removal(each) if isinstance(each, QueryRecord) else table_planning.plan_removal(each)
        for each in dropped
        # A declared table keeps its triggers and only gets its new topic, so that it misses no change.
        if isinstance(each, QueryRecord) or each.declared.table not in declared_tables or each.state == "gone"
    ]
    steps = [_plan_declared(each, request, facts) for each in request.declared]
    return removals + [each for step in steps for each in (*_plan_fallback(step, request, facts), step)]


def find_undeclared(request: CaptureRequest, facts: CaptureFacts) -> list[str]:
    """Returns the topics of the existing captures that the request neither declares nor removes."""
    known = {*request.drop, *(each.topic for each in request.declared)}
    # A query capture that lacks one source still has triggers on the others.
    running: list[Record] = [*(each for each in facts.records if each.state != "gone"), *facts.queries]
    return sorted({each.topic for each in running if each.state != "removed"} - known)


def _plan_declared(declared: Declared, request: CaptureRequest, facts: CaptureFacts) -> Step:
    record: Record | None
    if isinstance(declared, DeclaredQuery):
        step, record = query_planning.compare(declared, facts)
    else:
        step, record = table_planning.compare(declared, facts)
    # A migration can rename or drop a column that an unchanged capture names.
    if step.action == "keep" and (obstacle := _find_mistake(declared, facts)):
        return replace(step, action="change", obstacle=obstacle)
    if not step.is_ready:
        return step
    if request.adds_only and not _only_adds(step, record, facts):
        return step.blocked("needs_sync", messages.needs_sync(declared, is_removed=step.before is None))
    obstacle = _find_conflict(step, request, facts)
    if obstacle is None and record is not None:
        obstacle = _find_widening(step, declared, record, request, facts)
    return replace(step, obstacle=obstacle or _find_mistake(declared, facts))


def _find_mistake(declared: Declared, facts: CaptureFacts) -> Obstacle | None:
    if isinstance(declared, DeclaredQuery):
        return query_planning.find_mistake(declared, facts)
    return table_planning.find_mistake(declared, facts.tables[declared.table])


def _plan_fallback(step: Step, request: CaptureRequest, facts: CaptureFacts) -> list[Step]:
    """If a change is blocked, restores the capture with its recorded options, so that it stops missing changes."""
    if step.obstacle is None or step.before is None or step.before.topic != step.topic:
        return []
    recorded = step.before.declared
    if isinstance(recorded, DeclaredCapture):
        recorded = replace(recorded, table=step.table)
    fallback = _plan_declared(recorded, request, replace(facts, shapes={}, mistakes={}))
    return [fallback] if fallback.is_ready and fallback.action == "restore" else []


def _only_adds(step: Step, record: Record | None, facts: CaptureFacts) -> bool:
    """Whether the step creates a first capture or restores lost triggers. Disabled triggers are someone's decision."""
    if record is None:
        return True
    is_lost = record.state == "lost" if step.is_query else not facts.tables[step.table].has_triggers
    return step.action == "restore" and is_lost and not any(step.locks.values())


def _find_conflict(step: Step, request: CaptureRequest, facts: CaptureFacts) -> Obstacle | None:
    """Finds another capture that the step would end: one with the step's table, or with its topic."""
    if isinstance(step.before, CaptureRecord) and step.before.topic not in (step.topic, *request.drop):
        return Obstacle("needs_option", messages.table_taken(step.topic, step.before))
    for each in facts.all_records:
        # A lost table capture moves to another table with its topic, but not to a query.
        ended = ("removed", "gone", "lost") if isinstance(each, CaptureRecord) and not step.is_query else ("removed",)
        if each.topic == step.topic and each.state not in ended and each is not step.before:
            return Obstacle("needs_option", messages.topic_taken("the query" if step.is_query else step.table, each))
    return None


def _find_widening(
    step: Step, declared: Declared, record: Record, request: CaptureRequest, facts: CaptureFacts
) -> Obstacle | None:
    if isinstance(declared, DeclaredQuery):
        sent = tuple(step.definition.shape.columns if step.definition else ())
    else:
        sent = () if declared.shape == "key" else declared.columns or tuple(facts.tables[declared.table].columns)
    returning = [
        name
        for name in record.removed_columns
        if name in sent and (declared.topic, name) not in request.restore_columns
    ]
    recorded = record.declared
    if record.state != "removed" and (omitted := _find_omitted(declared, recorded)):
        # With returning columns, the file probably predates their removal, and a rollback has to complete.
        return Obstacle("needs_option" if returning else "rejected", messages.option_omitted(declared, omitted))
    if record.state != "removed" and recorded.tenant not in {None, declared.tenant}:
        return Obstacle("needs_option", messages.tenant_changed(declared, recorded.tenant))
    return Obstacle("needs_option", messages.columns_returning(declared, returning)) if returning else None


def _find_omitted(declared: Declared, recorded: Declared) -> str | None:
    """Returns the option that protects an existing capture, and that the declaration drops, if any."""
    if isinstance(declared, DeclaredCapture) and isinstance(recorded, DeclaredCapture) and declared.columns is None:
        if recorded.columns is not None:
            return "columns"
        if recorded.shape == "key" != declared.shape:
            return "shape"
    return "tenant" if declared.tenant is None and recorded.tenant is not None else None
