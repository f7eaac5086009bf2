"""Compares the declared captures with the database, and decides what a deployment may change. Performs no I/O.

A stale file looks like an intended change. A step that removes a capture, or sends a removed column again, therefore
needs an explicit option, and a starting replica changes no capture at all.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Literal, NamedTuple

from relay.captures import plan_messages as messages
from relay.model.captures import CaptureRecord, DeclaredCapture
from relay.text.messages import Advice
from relay.text.table_names import TableName

Action = Literal["keep", "create", "restore", "change", "remove"]
ObstacleKind = Literal[
    "missing_table",
    "missing_column",
    "missing_key",
    "busy",
    "raced",
    "needs_option",
    "needs_sync",
    "needs_owner",
    "rejected",
]

_OPTIONS = ("topic", "columns", "changed", "tenant", "shape", "as_text")
_WITH_TRIGGERS = ("active", "disabled", "replaced")


@dataclass(frozen=True, slots=True)
class TableFacts:
    """A row of declared_tables.sql. `id` is None if the table does not exist."""

    id: int | None
    owner: str | None = None
    is_owned: bool = False
    columns: Sequence[str] = ()
    key: list[str] | None = None
    has_triggers: bool = False
    is_renamed: bool = False
    replaces: str | None = None
    similar: str | None = None


class CaptureFacts(NamedTuple):
    """All capture records, and the tables that the plan may touch."""

    records: Sequence[CaptureRecord]
    tables: Mapping[TableName, TableFacts]


@dataclass(frozen=True, slots=True)
class CaptureRequest:
    """What a deployment asks for.

    `drop` lists the topics of the captures to remove, and `restore_columns` the (topic, column) pairs to send again.
    A starting replica sets `adds_only`.
    """

    declared: Sequence[DeclaredCapture]
    drop: Collection[str] = ()
    restore_columns: Collection[tuple[str, str]] = ()
    adds_only: bool = False


class Obstacle(NamedTuple):
    """The reason that a step is not applied."""

    kind: ObstacleKind
    advice: Advice


@dataclass(frozen=True, slots=True)
class Step:
    """One transaction: stops the capture of the table `stops`, if any, and then defines `declared`, if any.

    `before` is the capture that the step replaces or removes, unless that was removed on purpose.
    """

    topic: str
    table: TableName
    action: Action
    declared: DeclaredCapture | None = None
    before: CaptureRecord | None = None
    stops: TableName | None = None
    obstacle: Obstacle | None = None

    @property
    def is_ready(self) -> bool:
        """Whether the step has something to do, and nothing prevents it."""
        return self.action != "keep" and self.obstacle is None

    @property
    def locks(self) -> dict[TableName, bool]:
        """Maps each table that the step locks to whether the lock also blocks reads."""
        return ({self.stops: True} if self.stops else {}) | ({self.table: False} if self.declared else {})

    @property
    def differences(self) -> list[str]:
        """Describes each option that the step changes."""
        if self.declared is None or self.before is None:
            return []
        pairs = ((name, getattr(self.before, name), getattr(self.declared, name)) for name in _OPTIONS)
        return [messages.difference(name, old, new) for name, old, new in pairs if _unordered(old) != _unordered(new)]

    @property
    def details(self) -> list[str]:
        """Describes the options of a new capture, or the changes to an existing one."""
        if self.declared is None or self.before is not None:
            return self.differences
        default = DeclaredCapture(self.table, self.topic, columns=())
        return [
            f"{name} {messages.format_option(name, value)}"
            for name in _OPTIONS
            if (value := getattr(self.declared, name)) != getattr(default, name)
        ]

    def blocked(self, kind: ObstacleKind, advice: Advice) -> Step:
        """Returns the step with an obstacle."""
        return replace(self, obstacle=Obstacle(kind, advice))


def table_of(record: CaptureRecord) -> TableName:
    """Returns the table of a capture record."""
    return TableName(record.schema_name, record.table_name)


def plan(request: CaptureRequest, facts: CaptureFacts) -> list[Step]:
    """Returns a step for each capture to remove, followed by the steps for each declared capture."""
    declared_tables = {each.table for each in request.declared}
    # A declared table keeps its triggers and only gets its new topic, so that it misses no change.
    removals = [
        Step(each.topic, table, "remove", before=each, stops=None if each.state == "gone" else table)
        for each in facts.records
        if each.topic in request.drop
        and each.state != "removed"
        and ((table := table_of(each)) not in declared_tables or each.state == "gone")
    ]
    steps = [_plan_declared(each, request, facts) for each in request.declared]
    return removals + [each for step in steps for each in (*_plan_fallback(step, request, facts), step)]


def find_undeclared(request: CaptureRequest, records: Iterable[CaptureRecord]) -> list[str]:
    """Returns the topics of the existing captures that the request neither declares nor removes."""
    known = {*request.drop, *(each.topic for each in request.declared)}
    return sorted({each.topic for each in records if each.state not in {"removed", "gone"}} - known)


def _plan_declared(declared: DeclaredCapture, request: CaptureRequest, facts: CaptureFacts) -> Step:
    step, table = Step(declared.topic, declared.table, "create", declared), facts.tables[declared.table]
    if table.id is None:
        return step.blocked("missing_table", messages.missing_table(declared, table.similar))
    replaced = next((each for each in facts.records if each.table == table.replaces), None)
    record = replaced or next((each for each in facts.records if table_of(each) == declared.table), None)
    if record is not None and record.state != "removed":
        step = replace(step, before=record, stops=table_of(replaced) if replaced else None)
        if step.differences:
            step = replace(step, action="change")
        elif record.state != "active":
            step = replace(step, action="restore")
        elif record.key != table.key or table.is_renamed:
            step = replace(step, action="change")
        else:
            return replace(step, action="keep")
    if request.adds_only and not _only_adds(step, record, table):
        return step.blocked("needs_sync", messages.needs_sync(declared, is_removed=step.before is None))
    obstacle = (
        _find_conflict(step, request, facts.records)
        or _find_widening(declared, record, request, table)
        or _find_mistake(declared, table)
    )
    return replace(step, obstacle=obstacle)


def _plan_fallback(step: Step, request: CaptureRequest, facts: CaptureFacts) -> list[Step]:
    """If a change is blocked, restores the capture with its recorded options, so that it stops missing changes."""
    if step.obstacle is None or step.before is None or step.before.topic != step.topic:
        return []
    old = step.before
    columns, changed, as_text = (tuple(each) if each else None for each in (old.columns, old.changed, old.as_text))
    recorded = DeclaredCapture(step.table, old.topic, columns, changed, old.tenant, old.shape, as_text)
    fallback = _plan_declared(recorded, request, facts)
    return [fallback] if fallback.is_ready and fallback.action == "restore" else []


def _only_adds(step: Step, record: CaptureRecord | None, table: TableFacts) -> bool:
    """Whether the step creates a first capture or restores lost triggers. Disabled triggers are someone's decision."""
    return record is None or (step.action == "restore" and step.stops is None and not table.has_triggers)


def _find_conflict(step: Step, request: CaptureRequest, records: Iterable[CaptureRecord]) -> Obstacle | None:
    """Finds another capture that the step would end: one with the step's table, or with its topic."""
    if step.before and step.before.topic != step.topic and step.before.topic not in request.drop:
        return Obstacle("needs_option", messages.table_taken(step.topic, step.before))
    for each in records:
        if each.topic == step.topic and each.state in _WITH_TRIGGERS and each is not step.before:
            return Obstacle("needs_option", messages.topic_taken(step.table, each))
    return None


def _find_widening(
    declared: DeclaredCapture, record: CaptureRecord | None, request: CaptureRequest, table: TableFacts
) -> Obstacle | None:
    if record is None:
        return None
    sent = () if declared.shape == "key" else declared.columns or table.columns
    returning = [
        name
        for name in record.removed_columns
        if name in sent and (declared.topic, name) not in request.restore_columns
    ]
    if record.state != "removed" and (omitted := _find_omitted(declared, record)):
        # With returning columns, the file probably predates their removal, and a rollback has to complete.
        return Obstacle("needs_option" if returning else "rejected", messages.option_omitted(declared, omitted))
    if record.state != "removed" and record.tenant not in {None, declared.tenant}:
        return Obstacle("needs_option", messages.tenant_changed(declared, record.tenant))
    return Obstacle("needs_option", messages.columns_returning(declared, returning)) if returning else None


def _find_omitted(declared: DeclaredCapture, record: CaptureRecord) -> str | None:
    """Returns the option that outbox.capture refuses to drop from an existing capture, if any."""
    if declared.columns is None and record.columns is not None:
        return "columns"
    if declared.columns is None and record.shape == "key" != declared.shape:
        return "shape"
    return "tenant" if declared.tenant is None and record.tenant is not None else None


def _find_mistake(declared: DeclaredCapture, table: TableFacts) -> Obstacle | None:
    """Finds the common reasons for which outbox.capture fails, so that they need no lock and show in a dry run."""
    named = [*(declared.columns or ()), *(declared.changed or ()), *(declared.as_text or ()), declared.tenant]
    if unknown := [name for name in dict.fromkeys(named) if name is not None and name not in table.columns]:
        return Obstacle("missing_column", messages.unknown_columns(declared, unknown))
    return None if table.key else Obstacle("missing_key", messages.no_key(declared))


def _unordered(value: object) -> object:
    """The order of a list of columns has no effect on events."""
    return frozenset(value) if isinstance(value, list | tuple) else value
