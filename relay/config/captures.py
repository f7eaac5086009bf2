"""The `captures` section, which declares the tables and queries whose changes become jobs.

Each field's docstring is published as its description in docs/reference/configuration.md.
"""

import itertools
from collections.abc import Iterator, Mapping
from typing import Annotated, Literal

from pydantic import AfterValidator, BeforeValidator, WithJsonSchema

from relay.config.errors import KeyPath, KeyProblem
from relay.config.sections import Section
from relay.config.value_types import regex_validator
from relay.model.captures import DeclaredCapture, DeclaredQuery, Link
from relay.text.sql_tokens import strip_statement
from relay.text.table_names import MAX_NAME_BYTES, ColumnName, TableName

#: The keys that each kind of capture requires, and those that it also allows. `tenant` and `as_text` apply to both.
KEYS_BY_KIND = {
    "table": (("table", "columns"), ("changed", "shape")),
    "query": (("query", "key", "sources"), ("ignored",)),
}


def _validate_table(text: str) -> str:
    if TableName.parse(text).schema in {"outbox", "pg_catalog"}:
        raise ValueError("cannot be captured; name a table of the application")
    return text


def _validate_column(name: str) -> str:
    if not name.isprintable() or not 0 < len(name.encode()) <= MAX_NAME_BYTES:
        raise ValueError(f"expected a column name of 1 to {MAX_NAME_BYTES} bytes")
    return name


def _validate_column_list(names: tuple[str, ...]) -> tuple[str, ...]:
    if not names:
        raise ValueError("is an empty list; name at least one column")
    return tuple(dict.fromkeys(names))


def _read_all_as_none(value: object) -> object:
    if value == "all":
        return None
    if not isinstance(value, list | tuple):
        raise ValueError("expected a list such as [id, status], or all")  # noqa: TRY004 - pydantic needs ValueError
    return value


def _validate_query(text: str) -> str:
    if "\0" in text:
        raise ValueError("contains a NUL character")
    return strip_statement(text)


def _validate_ignored(text: str) -> str:
    TableName.parse(text)
    return text


def _parse_links(value: object) -> tuple[Link, ...]:
    links = []
    for item in (value if isinstance(value, list | tuple) else [value]) or [None]:
        if isinstance(item, str):
            links.append(Link(_validate_column(item)))
        elif isinstance(item, dict) and item and all(isinstance(each, str) for each in (*item, *item.values())):
            links += [Link(_validate_column(column), ColumnName.parse(to)) for column, to in item.items()]
        else:
            raise ValueError(
                "expected the column that contains the document's key, a link such as {id: issue.repo_id}, or a list "
                "of them"
            )
    return tuple(dict.fromkeys(links))


def _validate_links(value: object) -> object:
    _parse_links(value)
    return value


# The same rule as in outbox.capture.
CaptureTopic = Annotated[
    str,
    regex_validator(
        r"(?!relay(\.|$))[A-Za-z0-9_][A-Za-z0-9_./-]{0,199}",
        'a topic prefix of up to 200 characters from A-Z a-z 0-9 _ . / - whose first word is not "relay"',
    ),
]
_Table = Annotated[str, AfterValidator(_validate_table)]
_Links = Annotated[object, AfterValidator(_validate_links), WithJsonSchema({"type": "column, link, list of them"})]
_Column = Annotated[str, AfterValidator(_validate_column)]
_Columns = Annotated[tuple[_Column, ...], AfterValidator(_validate_column_list)]


class CaptureSettings(Section):
    """Sends changes as jobs with the topics `NAME.created`, `NAME.updated` and `NAME.deleted`.

    A table capture requires `table` and `columns`. A query capture requires `query`, `key` and `sources`. `relay sync`
    and `relay run --migrate` create the triggers, in every configured database. See docs/produce/triggers.md.
    """

    table: _Table | None = None
    """Table name in SQL syntax, such as `shop.orders` or `'"Order"'`. The default schema is `public`."""
    columns: Annotated[
        _Columns | None, BeforeValidator(_read_all_as_none), WithJsonSchema({"type": "list of columns, `all`"})
    ] = None
    """Columns to send. `all` includes any column that is added later, even if it contains a secret."""
    changed: _Columns | None = None
    """Send an update only if one of these columns changed. Default: the columns in `columns`."""
    tenant: _Column | None = None
    """Column that contains the tenant, for customer endpoints. A table capture then requires a list in `columns`."""
    shape: Literal["change", "row", "key", "supabase"] = "change"
    """Payload format. See docs/reference/captures.md."""
    as_text: _Columns | None = None
    """Columns whose numbers are sent as JSON strings, so that receivers do not round them."""
    query: Annotated[str, AfterValidator(_validate_query)] | None = None
    """SELECT statement that returns one row per document. It runs as the user in `database.capture_dsn`."""
    key: _Column | None = None
    """Column of `query` that identifies a document."""
    sources: dict[_Table, _Links] | None = None
    """Each table that `query` reads, with the column that contains the document's key (`comment: issue_id`), a column
    that equals a column of another source (`repository: {id: issue.repo_id}`), or a list of such links."""
    ignored: tuple[Annotated[str, AfterValidator(_validate_ignored)], ...] = ()
    """Tables or views that `query` reads, but that never change."""

    def resolve(self, topic: str) -> DeclaredCapture | DeclaredQuery:
        """Returns the capture that this section declares under the key `topic`. `find_problems` must find none."""
        if self.table is not None:
            table = TableName.parse(self.table)
            return DeclaredCapture(table, topic, self.columns, self.changed, self.tenant, self.shape, self.as_text)
        sources = {TableName.parse(name): _parse_links(links) for name, links in (self.sources or {}).items()}
        ignored = tuple(dict.fromkeys(map(TableName.parse, self.ignored)))
        return DeclaredQuery(topic, self.query or "", self.key or "", sources, self.tenant, self.as_text, ignored)


def find_problems(captures: Mapping[str, CaptureSettings]) -> Iterator[KeyProblem]:
    """Yields a problem for each combination of keys that the database would reject."""
    topics: dict[TableName, str] = {}
    for topic, section in captures.items():
        path = ("captures", topic)
        if problems := list(_find_key_problems(path, section)):
            yield from problems
        elif section.table is None:
            yield from _find_source_problems((*path, "sources"), section)
        else:
            if section.tenant is not None and section.columns is None:
                text = "must be a list if {other} is set, so that a column that is added later does not reach customers"
                yield KeyProblem((*path, "columns"), text, (*path, "tenant"))
            if (first := topics.setdefault(TableName.parse(section.table), topic)) != topic:
                text = (
                    "{other} has this table too, but a table can have only one capture; subscribe to that topic instead"
                )
                yield KeyProblem((*path, "table"), text, ("captures", first))


def _find_key_problems(path: KeyPath, section: CaptureSettings) -> Iterator[KeyProblem]:
    # `columns: all` is stored as None.
    given = {key for key in section.model_fields_set if key == "columns" or getattr(section, key) is not None}
    kind, other = ("query", "table") if given & {"query", "sources"} and "table" not in given else ("table", "query")
    for key in KEYS_BY_KIND[kind][0]:
        if key not in given:
            yield KeyProblem((*path, key), f"not set, but a {kind} capture requires it")
    for key in itertools.chain(*KEYS_BY_KIND[other]):
        if key in given:
            yield KeyProblem((*path, key), f"applies only to a {other} capture, but this is a {kind} capture")


def _find_source_problems(path: KeyPath, section: CaptureSettings) -> Iterator[KeyProblem]:
    written = section.sources or {}
    names = {TableName.parse(name): name for name in written}
    sources = {table: _parse_links(written[name]) for table, name in names.items()}
    if not sources:
        yield KeyProblem(path, "is empty; list each table that the query reads")
    for name in written:
        if (last := names[TableName.parse(name)]) != name:
            yield KeyProblem((*path, name), "is the same table as {other}; put its links in one list", (*path, last))
        if TableName.parse(name) in map(TableName.parse, section.ignored):
            yield KeyProblem((*path, name), "is also in {other}; remove one of them", (*path[:-1], "ignored"))
    keyed: set[TableName] = set()
    for _ in sources:
        keyed = {table for table, links in sources.items() if any(not it.to or it.to.table in keyed for it in links)}
    for table, links in sources.items():
        for to in (link.to for link in links if link.to and link.to.table not in keyed):
            why = "none of its links leads to the key" if to.table in sources else "it is not in {other}"
            yield KeyProblem((*path, names[table]), f"links to {to.table}, but {why}", path)
