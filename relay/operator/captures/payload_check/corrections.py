"""Suggests a correction for a path that a captured table's payloads never contain."""

import difflib
import json

from relay.model.filter import JsonPath
from relay.operator.captures.payload_check.payloads import OLD_KEYS, CapturedTable, derive_payloads
from relay.rules.matching.json_path import format_path
from relay.text.counts import join_names

# The paths of the current and the previous column values in each shape.
_ROW_PATHS: dict[str, JsonPath] = {"change": ("row",), "supabase": ("record",), "row": (), "key": ()}
_OLD_PATHS: dict[str, JsonPath] = {"change": ("old",), "supabase": ("old_record",)}
_MAX_COLUMNS_SHOWN = 50
_WRAPPER_KEYS = ("row", "record", "new", "key", *OLD_KEYS)


def find_column(path: JsonPath, table: CapturedTable) -> str | None:
    """Returns the column that a path names, whether or not the path suits the capture's shape."""
    return next((name for name in table.columns if (path[1:] if is_wrapped(path) else path) == (name,)), None)


def is_wrapped(path: JsonPath) -> bool:
    """Whether the path starts with a key under which a capture puts a row's columns, such as `$.row`."""
    return bool(path) and path[0] in _WRAPPER_KEYS


def is_in_any_payload(path: JsonPath, table: CapturedTable) -> bool:
    """Whether the payload of at least one of the table's topics can contain the path."""
    return any(payload.find(path) for payload in derive_payloads(table))


def describe_missing(table: CapturedTable) -> str:
    """Returns the phrase that says that the table's payloads lack a path."""
    return f'which is not in the payloads of {table.name} (shape "{table.capture.shape}")'


def suggest_fix(path: JsonPath, table: CapturedTable) -> str:
    """Returns the most specific correction for a missing path."""
    if correction := find_correction(path, table):
        return correction
    if table.is_inspected:
        return f"correct the path (the columns are {quote_columns(_sent_columns(table))})"
    row = format_path(_ROW_PATHS[table.capture.shape])
    if table.capture.columns is None or (row != "$" and not is_wrapped(path)):
        return f"correct the path (the columns are under {row})"
    return f"correct the path, or add the column to the capture's `columns` ({quote_columns(table.capture.columns)})"


def find_correction(path: JsonPath, table: CapturedTable) -> str | None:
    """Returns the correction if the path evidently means one of the table's columns or rows, otherwise None."""
    shape, wants_old = table.capture.shape, is_wrapped(path) and path[0] in OLD_KEYS
    if wants_old and table.query:
        return "remove it, because a query capture sends no previous values"
    if wants_old and shape not in _OLD_PATHS:
        return 'capture the table with shape "change", which includes previous values'
    prefix = (_OLD_PATHS if wants_old else _ROW_PATHS)[shape]
    rest = path[1:] if is_wrapped(path) else path
    if not rest:
        return f"use {format_path(prefix)}"
    if rest[0] in table.columns:
        return _column_correction(path, prefix, rest, table)
    if not table.is_inspected:  # the name may refer to a column that the capture omits
        return None
    # A similar name is only a guess, and can even mean the opposite, as in `is_published` and `is_unpublished`.
    similar = difflib.get_close_matches(str(rest[0]), _sent_columns(table), n=1, cutoff=0.75)
    return f"correct the path (did you mean {format_path((*prefix, *similar, *rest[1:]))}?)" if similar else None


def _column_correction(written: JsonPath, prefix: JsonPath, in_row: JsonPath, table: CapturedTable) -> str | None:
    """`in_row` is the intended path within the row, and `prefix` is the row's path in the payload."""
    intended, column = (*prefix, *in_row), str(in_row[0])
    for candidate in (intended, ("key", *in_row)):
        if is_in_any_payload(candidate, table):
            return f"use {format_path(candidate)}"
    if table.capture.shape == "key":
        return 'capture the table with shape "row", because shape "key" sends only the primary key'
    if table.capture.columns is not None and column not in table.capture.columns:
        use = "" if written == intended else f", and use {format_path(intended)}"
        return f"add {quote_columns([column])} to the capture's `columns`{use}"
    return None


def quote_columns(names: list[str]) -> str:
    """Returns column names in double quotes, separated by commas."""
    return join_names([json.dumps(name, ensure_ascii=False) for name in names], _MAX_COLUMNS_SHOWN)


def _sent_columns(table: CapturedTable) -> list[str]:
    capture = table.capture
    return capture.key if capture.shape == "key" else list(capture.columns or table.columns)
