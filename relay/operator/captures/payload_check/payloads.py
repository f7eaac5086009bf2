"""Derives the structure of a captured table's payloads. It must match outbox_capture.read in schema/capture.sql."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Literal

from relay.model.captures import EVENTS, CaptureDefinition
from relay.model.filter import JsonPath

_OPS = {"created": ("created", "snapshot"), "updated": ("updated",), "deleted": ("deleted",)}
_SUPABASE_TYPES = {"created": "INSERT", "updated": "UPDATE", "deleted": "DELETE"}


@dataclass(frozen=True, slots=True)
class CapturedTable:
    """A capture, with its table's columns and the columns of each unique index.

    `column_types` maps each column name to the JSON type of its non-null values, or to None if the type is unknown.
    """

    capture: CaptureDefinition
    column_types: Mapping[str, str | None]
    unique_keys: Sequence[Sequence[str]] = ()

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


@dataclass(frozen=True, slots=True)
class Value:
    """What is known about the value at one path of a payload.

    `json_type` is None if the type is unknown. `column` is the column that the value comes from, and `choices` lists
    all possible values if the capture itself chooses them. `presence` is "unknown" for a value inside a column, such as
    a key of a `jsonb` column.
    """

    json_type: str | None
    members: Mapping[str, "Value"] = field(default_factory=dict)
    column: str | None = None
    choices: tuple[str | None, ...] = ()
    presence: Literal["always", "sometimes", "unknown"] = "always"

    def find(self, path: JsonPath) -> "Value | None":
        """Returns the value at a path below this value, or None if no payload contains that path."""
        if not path:
            return self
        if self.json_type is None:
            return replace(self, presence="unknown") if self.presence == "always" else self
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
    capture = table.capture
    row, key = _columns(table, capture.columns or table.column_types), _columns(table, capture.key)
    if capture.shape == "row":
        return None if event == "deleted" else row
    if capture.shape == "key":
        return key
    members = {
        "schema": Value("string"),
        "table": Value("string"),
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


def _columns(table: CapturedTable, names: Iterable[str]) -> Value:
    as_text = table.capture.as_text or ()
    types = {name: table.column_types[name] for name in names if name in table.column_types}
    types |= {name: "string" for name in as_text if types.get(name) == "number"}
    return Value("object", {name: Value(json_type, column=name) for name, json_type in types.items()})


def _previous_values(table: CapturedTable, row: Value) -> Value:
    """Returns the structure of `old`, which contains only the columns that the update changed."""
    # If only one column can cause an update event, that column has changed in every such event.
    causes = set(table.capture.changed or row.members) - table.identity_columns
    members = {
        name: value if causes == {name} else replace(value, presence="sometimes")
        for name, value in row.members.items()
        if name not in table.identity_columns
    }
    return Value("object", members)
