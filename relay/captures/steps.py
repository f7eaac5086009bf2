"""The values that `relay.captures.planning` works with: a request, the facts, and the resulting steps."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Literal, NamedTuple

from relay.captures import plan_messages as messages
from relay.captures.options import describe_differences, describe_options, list_options
from relay.model.captures import (
    CaptureRecord,
    Declared,
    DeclaredQuery,
    QueryDefinition,
    QueryRecord,
    QueryShape,
    Record,
)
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


class Obstacle(NamedTuple):
    """The reason that a step is not applied."""

    kind: ObstacleKind
    advice: Advice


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
    indexed: Sequence[str] = ()
    is_other_kind: bool = False

    def explain_absence(self, table: TableName) -> Obstacle:
        """Returns the obstacle for a table that does not exist."""
        if self.is_other_kind:
            return Obstacle("rejected", messages.not_a_table(table))
        return Obstacle("missing_table", messages.missing_table(table, self.similar))


@dataclass(frozen=True, slots=True)
class CaptureFacts:
    """The records of all table captures and query captures, and the tables that the plan may touch.

    `shapes` and `mistakes` have the results for the declared queries that were validated, by topic. `incomplete`
    lists those that lack a trigger, which the state does not show for the TRUNCATE trigger of a new partition.
    """

    records: Sequence[CaptureRecord]
    tables: Mapping[TableName, TableFacts]
    queries: Sequence[QueryRecord] = ()
    shapes: Mapping[str, QueryShape] = field(default_factory=dict)
    mistakes: Mapping[str, Obstacle] = field(default_factory=dict)
    incomplete: Collection[str] = ()

    @property
    def all_records(self) -> list[Record]:
        """The records of both kinds."""
        return [*self.records, *self.queries]


@dataclass(frozen=True, slots=True)
class CaptureRequest:
    """What a deployment asks for.

    `drop` lists the topics of the captures to remove, and `restore_columns` the (topic, column) pairs to send again.
    A starting replica sets `adds_only`.
    """

    declared: Sequence[Declared]
    drop: Collection[str] = ()
    restore_columns: Collection[tuple[str, str]] = ()
    adds_only: bool = False


@dataclass(frozen=True, slots=True)
class Step:
    """One change: stops the capture of the table `stops`, if any, and then defines `declared`, if any.

    `before` is the capture that the step replaces or removes, unless that was removed on purpose. `locks` maps each
    table that the step locks to whether the lock also blocks reads. `definition` is what a query capture will store.
    """

    topic: str
    table: TableName
    action: Action
    declared: Declared | None = None
    before: Record | None = None
    stops: TableName | None = None
    obstacle: Obstacle | None = None
    locks: Mapping[TableName, bool] = field(default_factory=dict)
    definition: QueryDefinition | None = None

    @property
    def is_ready(self) -> bool:
        """Whether the step has something to do, and nothing prevents it."""
        return self.action != "keep" and self.obstacle is None

    @property
    def is_query(self) -> bool:
        """Whether the step concerns a query capture."""
        return isinstance(self.declared, DeclaredQuery) or isinstance(self.before, QueryRecord)

    @property
    def tables(self) -> list[TableName]:
        """The tables that the step's user has to own."""
        return list({**(self.declared.sources if isinstance(self.declared, DeclaredQuery) else {}), **self.locks})

    @property
    def differences(self) -> list[str]:
        """Describes each option that the step changes, including the columns that a query returns."""
        if self.declared is None or self.before is None:
            return []
        old, new = list_options(self.before.declared), list_options(self.declared)
        if self.definition and isinstance(self.before, QueryRecord):
            old["columns"], new["columns"] = (
                tuple(it.shape.columns) for it in (self.before.definition, self.definition)
            )
        return list(describe_differences(old, new))

    @property
    def details(self) -> list[str]:
        """Describes the options of a new capture, or the changes to an existing one."""
        details = list(describe_options(self.declared)) if self.declared and not self.before else self.differences
        return [*details, *self._describe_query_effects()]

    def _describe_query_effects(self) -> Iterator[str]:
        if self.definition is None:
            return
        if not isinstance(self.before, QueryRecord):
            if self.definition.declared.tenant:
                yield f"existing documents are sent only by `relay capture snapshot {self.topic}`"
        elif self.action == "restore":
            yield "a comparison sends any missed changes"
        elif not self.differences and self.definition.shape != self.before.definition.shape:
            is_redefined = self.definition.shape.code_digest != self.before.definition.shape.code_digest
            yield "a view or function was redefined" if is_redefined else "the query's tables or types have changed"

    def blocked(self, kind: ObstacleKind, advice: Advice) -> Step:
        """Returns the step with an obstacle."""
        return replace(self, obstacle=Obstacle(kind, advice))
