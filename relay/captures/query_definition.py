"""Converts a query capture to and from the JSON that outbox.query_capture stores. Performs no I/O."""

from collections.abc import Mapping, Sequence
from typing import Any

from relay.model.captures import DeclaredQuery, Link, QueryDefinition, QueryShape
from relay.text.table_names import ColumnName, TableName


def to_json(definition: QueryDefinition) -> dict[str, object]:
    """Returns the `definition` argument of outbox.capture_query."""
    declared, shape = definition.declared, definition.shape
    return {
        "query": declared.query,
        "key": declared.key,
        "tenant": declared.tenant,
        "as_text": declared.as_text,
        "sources": [
            {
                "schema": table.schema,
                "table": table.name,
                "links": [{"column": link.column, "to": _write_column(link.to)} for link in links],
            }
            for table, links in declared.sources.items()
        ],
        "ignored": [[table.schema, table.name] for table in declared.ignored],
        "search_path": shape.search_path,
        "key_origin": _write_column(shape.key_origin),
        "columns": list(shape.columns.items()),
        "code_digest": shape.code_digest,
        "removed_columns": definition.removed_columns,
    }


def from_json(topic: str, stored: Mapping[str, Any]) -> QueryDefinition:
    """The inverse of `to_json`. The keys that outbox.capture_query does not require may be missing."""
    sources = {
        TableName(each["schema"], each["table"]): tuple(
            Link(link["column"], _read_column(link.get("to"))) for link in each["links"]
        )
        for each in stored["sources"]
    }
    as_text = tuple(stored.get("as_text") or ()) or None
    ignored = tuple(TableName(*each) for each in stored.get("ignored") or ())
    return QueryDefinition(
        DeclaredQuery(topic, stored["query"], stored["key"], sources, stored.get("tenant"), as_text, ignored),
        QueryShape(
            stored["search_path"],
            dict(stored.get("columns", ())),
            _read_column(stored.get("key_origin")),
            stored.get("code_digest"),
        ),
        tuple(stored.get("removed_columns", ())),
    )


def _write_column(column: ColumnName | None) -> list[str] | None:
    return [column.table.schema, column.table.name, column.name] if column else None


def _read_column(parts: Sequence[str] | None) -> ColumnName | None:
    return ColumnName(TableName(*parts[:2]), parts[2]) if parts else None
