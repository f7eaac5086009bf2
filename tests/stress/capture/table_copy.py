"""The receiver's copy of the tables, and its comparison with them. No I/O.

A later event of a row would hide a lost or misplaced one from the comparison at the end. So each event is also compared
with the copy as it arrives: what it says the row was must be what the copy has.
"""

import json
from collections import Counter
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from decimal import Decimal
from typing import Any

Row = dict[str, Any]
Rows = dict[str, Row]

#: Stands for a row that cannot become JSON.
OMITTED: Row = {"omitted": True}


def parse(text: str | bytes) -> Any:
    """JSON with all digits of its numbers."""
    return json.loads(text, parse_float=Decimal)


def row_id(table: str, key: Mapping[str, object]) -> str:
    """Names a row. It is made from the payload, so that a wrong entity key cannot hide behind itself."""
    return " ".join((table, *(f"{name}={value}" for name, value in sorted(key.items()))))


def normalize_row(row: Row | None) -> Row:
    """A row as the receiver keeps it, whichever schema the table had.

    ALTER TABLE makes no events, so the receiver follows migrations itself: a column that it has not seen is null, and
    `extra_3__2` is a later name of `extra_3`.
    """
    if row is None:
        return OMITTED
    return {name.partition("__")[0]: value for name, value in row.items() if value is not None}


@dataclass
class TableCopy:
    """Applies events of the shape `change`. `existing` names the rows from before the capture."""

    existing: Collection[str]
    rows: Rows = field(default_factory=dict)
    #: Columns that a migration drops. They are named before it commits.
    dropped: set[str] = field(default_factory=set)
    #: A sentence for each event that does not follow from the previous one of its row.
    gaps: list[str] = field(default_factory=list)
    #: The events by their `op`, and `omitted` and `duplicate`.
    counts: Counter[str] = field(default_factory=Counter)
    _keys: set[str] = field(default_factory=set)
    _seen: set[str] = field(default_factory=set)

    def apply(self, idempotency_key: str, event: Mapping[str, Any]) -> None:
        """Applies an event, unless it is a duplicate."""
        if idempotency_key in self._keys:
            self.counts["duplicate"] += 1
            return
        self._keys.add(idempotency_key)
        self.counts.update([event["op"], *(["omitted"] if event.get("omitted") else [])])
        name = row_id(event["table"], event["key"])
        if not self._follows(name, event):
            self.gaps.append(f"{name}: the copy has {self.rows.get(name)}, and then came {event}")
        self._seen.add(name)
        if event["op"] == "deleted":
            self.rows.pop(name, None)
        else:
            self.rows[name] = normalize_row(event.get("row"))

    def differences(self, tables: Rows) -> list[str]:
        """A sentence for each row that is missing, left over, or not as in its table."""
        return [
            f"{name}: the copy has {self.rows.get(name)}, and the table {tables.get(name)}"
            for name in sorted(self.rows.keys() | tables.keys())
            if name not in self.rows or name not in tables or not self._same(self.rows[name], tables[name])
        ]

    def _follows(self, name: str, event: Mapping[str, Any]) -> bool:
        before = self.rows.get(name)
        unseen = name in self.existing and name not in self._seen
        if event["op"] == "created":
            return before is None and not unseen
        if before is None:
            return unseen
        if before == OMITTED or event.get("omitted"):
            return True
        return self._same(before, normalize_row(event["row"] | (event.get("old") or {})))

    def _same(self, one: Row, other: Row) -> bool:
        return all(one.get(name) == other.get(name) for name in (one.keys() | other.keys()) - self.dropped)
