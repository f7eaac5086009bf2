"""Writes existing captures as the `captures` section of a configuration file."""

import json
import re
import textwrap
from collections.abc import Iterable, Mapping, Sequence

from relay.captures.options import list_options
from relay.errors import RelayError
from relay.model.captures import SHAPES, CaptureRecord, DeclaredQuery, Record
from relay.text.escaping import printable_json
from relay.text.table_names import TableName

type _Value = str | Sequence[_Value] | Mapping[str, _Value]

# Helm reads YAML 1.1, in which these words are not strings.
_PLAIN = re.compile(r"(?!(?i:y|n|yes|no|on|off|true|false|null)$)[A-Za-z_][A-Za-z0-9_./-]*")


def export_captures(records: Iterable[Record]) -> str:
    """Returns YAML that declares each capture whose table exists. Raises RelayError if two tables share a topic."""
    lines, tables = [], dict[str, TableName]()
    for each in records:
        if each.state == "removed" or (each.state == "gone" and isinstance(each, CaptureRecord)):
            continue
        declared = each.declared
        if (other := tables.setdefault(each.topic, declared.table)) != declared.table:
            raise RelayError(f"{other} and {declared.table} have the same topic; `relay capture` shows how to fix that")
        options: dict[str, _Value | None] = {**list_options(declared), "topic": None}
        if isinstance(declared, DeclaredQuery):
            options["sources"] = {
                str(table): [{link.column: str(link.to)} if link.to else link.column for link in links]
                for table, links in declared.sources.items()
            }
        else:
            shape = None if declared.shape == SHAPES[0] else declared.shape
            options = {"table": str(declared.table)} | options | {"columns": declared.columns or "all", "shape": shape}
        lines += [f"  {_format(each.topic)}:", *(f"    {key}:{_format_block(it)}" for key, it in options.items() if it)]
    return "\n".join(["captures:", *lines]) if lines else "captures: {}"


def _format_block(value: _Value) -> str:
    """Gives each source, and each line of a query, its own line."""
    if isinstance(value, Mapping):
        return "".join(f"\n      {_format(key)}: {_format(each)}" for key, each in value.items())
    if isinstance(value, str) and "\n" in value and value.replace("\n", "").isprintable():
        return f" |2-\n{textwrap.indent(value, '      ', bool)}"
    return f" {_format(value)}"


def _format(value: _Value) -> str:
    if isinstance(value, Mapping):
        return "{" + ", ".join(f"{_format(key)}: {_format(each)}" for key, each in value.items()) + "}"
    if not isinstance(value, str):
        return f"[{', '.join(map(_format, value))}]"
    return value if _PLAIN.fullmatch(value) else printable_json(json.dumps(value, ensure_ascii=False))
