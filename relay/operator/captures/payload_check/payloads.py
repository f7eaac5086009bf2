"""Derives the structure of a captured table's payloads. It must match outbox_capture.read in schema/capture.sql."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Literal

from relay.model.captures import EVENTS, CaptureDefinition, Declared, DeclaredQuery, QueryShape
from relay.model.filter import JsonPath
from relay.text.table_names import TableName

#: The payload keys that contain a row's previous values.
OLD_KEYS = ("old", "old_record")
_OPS = {"created": ("created", "snapshot"), "updated": ("updated",), "deleted": ("deleted",)}
_SUPABASE_TYPES = {"created": "INSERT", "updated": "UPDATE", "deleted": "DELETE"}


@dataclass(frozen=True, slots=True)
class Column:
    """A column of a captured table. capture_columns.sql describes the fields."""

    kind: str | None
    is_nullable: bool = True
    labels: Sequence[str] = ()
    sources: Sequence[str] = ()


@dataclass(frozen=True, slots=True)
class CapturedTable:
    """A capture, with its table's columns by name.

    If `is_inspected` is false, only the configuration is known: the primary key is empty, and `columns` has only the
    columns that the capture lists, without their types. `payload_name` is the table's name in its payloads, if known.

    A query capture is described as a table that has the capture's name, the query's columns and the shape `row`.
    `query` is then its text.
    """

    capture: CaptureDefinition
    columns: Mapping[str, Column]
    is_inspected: bool = True
    payload_name: TableName | None = None
    query: str | None = None

    @property
    def name(self) -> str:
        """The table's name in SQL syntax."""
        return self.capture.table

    @property
    def topics(self) -> list[str]:
        """The capture's three topics."""
        return [f"{self.capture.topic}.{event}" for event in EVENTS]

    @property
    def identity_columns(self) -> set[str]:
        """The primary key and tenant columns. An update that changes one of them is sent as a delete and a create."""
        return {*self.capture.key, *filter(None, [self.capture.tenant])}


def parse_name(table: str) -> TableName | None:
    """Parses a name from the catalog, or returns None if it fits only in a database encoding other than UTF-8."""
    try:
        return TableName.parse(table)
    except ValueError:
        return None


def query_table(declared: DeclaredQuery, shape: QueryShape | None = None) -> CapturedTable:
    """Returns a query capture as a table. Without `shape`, its columns are unknown."""
    name, as_text = declared.topic, list(declared.as_text or ())
    capture = CaptureDefinition(name, name, [declared.key], None, None, declared.tenant, "row", as_text)
    columns = {column: Column(kind) for column, kind in shape.columns.items()} if shape else {}
    return CapturedTable(capture, columns, is_inspected=bool(columns), query=declared.query)


def declared_table(declared: Declared, applied: Iterable[CapturedTable] = ()) -> CapturedTable:
    """Returns the table as `declared` captures it. If its table or query is among `applied`, the columns are known."""
    if isinstance(declared, DeclaredQuery):
        table, known = query_table(declared), next((each for each in applied if each.query == declared.query), None)
        return replace(known, capture=table.capture) if known else table
    known = next((each for each in applied if not each.query and parse_name(each.name) == declared.table), None)
    columns, changed, as_text = (
        None if names is None else list(names) for names in (declared.columns, declared.changed, declared.as_text)
    )
    name, key = (known.name, known.capture.key) if known else (str(declared.table), [])
    capture = CaptureDefinition(name, declared.topic, key, columns, changed, declared.tenant, declared.shape, as_text)
    if known:
        return replace(known, capture=capture)
    return CapturedTable(
        capture, dict.fromkeys(columns or (), Column(None)), is_inspected=False, payload_name=declared.table
    )


@dataclass(frozen=True, slots=True)
class Value:
    """What is known about the value at one path of a payload.

    `kind` is a JSON type, "timestamp" for a string that is a date or time, or None if the type is unknown. `column` is
    the column that the value comes from, and `choices` lists all possible values if they are known. `presence` is
    "unknown" for a value inside a column, such as a key of a `jsonb` column. An object is `is_open` if its members are
    unknown.
    """

    kind: str | None
    members: Mapping[str, Value] = field(default_factory=dict)
    column: str | None = None
    choices: tuple[str | None, ...] = ()
    is_nullable: bool = True
    presence: Literal["always", "sometimes", "unknown"] = "always"
    is_open: bool = False

    def find(self, path: JsonPath) -> Value | None:
        """Returns the value at a path below this value, or None if no payload contains that path."""
        if not path:
            return self
        if self.kind is None or (self.kind == "array" and isinstance(path[0], int)):
            return Value(None, column=self.column, presence="sometimes" if self.presence == "sometimes" else "unknown")
        if self.is_open and isinstance(path[0], str):
            return Value(None, presence="unknown")
        member = self.members.get(path[0]) if isinstance(path[0], str) else None
        return member and member.find(path[1:])


@dataclass(frozen=True, slots=True)
class Payload:
    """The payload of one of a table's topics. `root` is None if the payload is empty."""

    table: CapturedTable
    event: str
    root: Value | None

    @property
    def topic(self) -> str:
        """The topic whose jobs have this payload."""
        return f"{self.table.capture.topic}.{self.event}"

    def find(self, path: JsonPath) -> Value | None:
        """Returns the value at the path, or None if no job of this topic has one."""
        return self.root and self.root.find(path)


def derive_payloads(table: CapturedTable) -> list[Payload]:
    """Returns the payloads of the table's created, updated and deleted events."""
    return [Payload(table, event, _root(table, event)) for event in EVENTS]


def _root(table: CapturedTable, event: str) -> Value | None:
    capture, name = table.capture, table.payload_name
    row, key = _columns(table, capture.columns or table.columns), _columns(table, capture.key)
    if capture.shape == "row":
        return None if event == "deleted" else row
    if capture.shape == "key":
        return key
    members = {
        "schema": Value("string", choices=(name.schema,) if name else ()),
        "table": Value("string", choices=(name.name,) if name else ()),
        # These two replace a row that is too large or cannot be converted to JSON.
        "omitted": Value("boolean", presence="sometimes"),
        "omitted_because": Value("string", presence="sometimes"),
    }
    if capture.shape == "supabase":
        null = Value("null", choices=(None,))
        members["type"] = Value("string", choices=(_SUPABASE_TYPES[event],))
        members["record"] = null if event == "deleted" else row
        members["old_record"] = null if event == "created" else row
    else:
        members |= {"op": Value("string", choices=_OPS[event]), "key": key, "row": row}
        if event == "updated":
            members["old"] = _previous_values(table, row)
    return Value("object", members)


def _columns(table: CapturedTable, names: Collection[str]) -> Value:
    members = {name: _column_value(table, name) for name in names if name in table.columns}
    return Value("object", members, is_open=not (names or table.is_inspected))


def _column_value(table: CapturedTable, name: str) -> Value:
    column = table.columns[name]
    kind = "string" if column.kind == "number" and name in (table.capture.as_text or ()) else column.kind
    choices = (*column.labels, None) if column.labels and column.is_nullable else tuple(column.labels)
    return Value(kind, column=name, choices=choices, is_nullable=column.is_nullable)


def _previous_values(table: CapturedTable, row: Value) -> Value:
    """Returns the structure of `old`, which contains only the columns that the update changed."""
    if not table.is_inspected:
        members = {name: replace(value, presence="unknown") for name, value in row.members.items()}
        return replace(row, members=members)
    # If only one column can cause an update event, that column has changed in every such event.
    causes = set(table.capture.changed or row.members) - table.identity_columns
    members = {
        name: value if causes == {name} else replace(value, presence="sometimes")
        for name, value in row.members.items()
        if name not in table.identity_columns
    }
    return Value("object", members)
