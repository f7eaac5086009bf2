"""Writes existing captures as the `captures` section of a configuration file."""

import json
import re
from collections.abc import Iterable, Sequence

from relay.captures.planning import table_of
from relay.errors import RelayError
from relay.model.captures import SHAPES, CaptureRecord
from relay.text.escaping import printable_json

# Helm reads YAML 1.1, in which these words are not strings.
_PLAIN = re.compile(r"(?!(?i:y|n|yes|no|on|off|true|false|null)$)[A-Za-z_][A-Za-z0-9_./-]*")


def export_captures(records: Iterable[CaptureRecord]) -> str:
    """Returns YAML that declares each capture whose table exists. Raises RelayError if two tables share a topic."""
    lines, tables = [], dict[str, str]()
    for each in records:
        if each.state in {"removed", "gone"}:
            continue
        if (other := tables.setdefault(each.topic, each.table)) != each.table:
            raise RelayError(f"{other} and {each.table} have the same topic; `relay capture` shows how to fix that")
        options = {
            "table": str(table_of(each)),
            "columns": each.columns or "all",
            "changed": each.changed,
            "tenant": each.tenant,
            "shape": None if each.shape == SHAPES[0] else each.shape,
            "as_text": each.as_text,
        }
        lines += [f"  {_format(each.topic)}:", *(f"    {key}: {_format(it)}" for key, it in options.items() if it)]
    return "\n".join(["captures:", *lines]) if lines else "captures: {}"


def _format(value: str | Sequence[str]) -> str:
    if not isinstance(value, str):
        return f"[{', '.join(map(_format, value))}]"
    return value if _PLAIN.fullmatch(value) else printable_json(json.dumps(value, ensure_ascii=False))
