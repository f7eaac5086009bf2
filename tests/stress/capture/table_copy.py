"""The receiver's copy of the captured tables, and its comparison with the source tables. Performs no I/O.

In the final comparison, a later event for the same row would hide a lost or reordered event. Each event is therefore
also checked on arrival: the previous row state that it reports must match the copy.
"""

import json
from collections import Counter
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from decimal import Decimal
from typing import Any

Row = dict[str, Any]
Rows = dict[str, Row]

#: Placeholder for a row that cannot be converted to JSON.
OMITTED: Row = {"omitted": True}


def parse(text: str | bytes) -> Any:
    """Parses JSON without losing numeric precision."""
    return json.loads(text, parse_float=Decimal)


def row_id(table: str, key: Mapping[str, object]) -> str:
    """Returns a row identifier built from the payload. The job's entity key is not used, because it could be wrong."""
    return " ".join((table, *(f"{name}={value}" for name, value in sorted(key.items()))))


def normalize_row(row: Row | None) -> Row:
    """Returns a row in a form that does not depend on the table's schema version.

    ALTER TABLE produces no events, so the receiver has to allow for migrations itself. It treats a missing column as
    null, and `extra_3__2` as a new name for the column `extra_3`.
    """
    if row is None:
        return OMITTED
    return {name.partition("__")[0]: value for name, value in row.items() if value is not None}


@dataclass
class TableCopy:
    """Applies events in the `change` format. `existing` lists the rows that existed before capture began."""

    existing: Collection[str]
    rows: Rows = field(default_factory=dict)
    #: Columns dropped by migrations. A column is added here before its migration commits.
    dropped: set[str] = field(default_factory=set)
    #: One message per event that is inconsistent with the previous event for the same row.
    gaps: list[str] = field(default_factory=list)
    #: Event counts by `op`, plus the counts `omitted` and `duplicate`.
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
        """Returns one message per row that is missing from the copy, extra, or different from the source table."""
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
