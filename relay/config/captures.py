"""The `captures` section, which declares the tables whose row changes become jobs.

Each field's docstring is published as its description in docs/reference/configuration.md.
"""

from collections.abc import Iterator, Mapping
from typing import Annotated, Literal

from pydantic import AfterValidator, BeforeValidator, WithJsonSchema

from relay.config.errors import KeyProblem
from relay.config.sections import Section
from relay.config.value_types import regex_validator
from relay.model.captures import DeclaredCapture
from relay.text.table_names import MAX_NAME_BYTES, TableName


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


# The same rule as in outbox.capture.
CaptureTopic = Annotated[
    str,
    regex_validator(
        r"(?!relay(\.|$))[A-Za-z0-9_][A-Za-z0-9_./-]{0,199}",
        'a topic prefix of up to 200 characters from A-Z a-z 0-9 _ . / - whose first word is not "relay"',
    ),
]
_Column = Annotated[str, AfterValidator(_validate_column)]
_Columns = Annotated[tuple[_Column, ...], AfterValidator(_validate_column_list)]


class CaptureSettings(Section):
    """Sends a table's row changes as jobs with the topics `NAME.created`, `NAME.updated` and `NAME.deleted`.

    `relay sync` and `relay run --migrate` create the triggers, in every configured database. See
    docs/produce/triggers.md.
    """

    table: Annotated[str, AfterValidator(_validate_table)]
    """Table name in SQL syntax, such as `shop.orders` or `'"Order"'`. The default schema is `public`."""
    columns: Annotated[
        _Columns | None, BeforeValidator(_read_all_as_none), WithJsonSchema({"type": "list of columns, `all`"})
    ]
    """Columns to send. `all` includes any column that is added later, even if it contains a secret."""
    changed: _Columns | None = None
    """Send an update only if one of these columns changed. Default: the columns in `columns`."""
    tenant: _Column | None = None
    """Column that contains the tenant, for customer endpoints. Requires a list in `columns`."""
    shape: Literal["change", "row", "key", "supabase"] = "change"
    """Payload format. See docs/reference/captures.md."""
    as_text: _Columns | None = None
    """Columns whose numbers are sent as JSON strings, so that receivers do not round them."""

    def resolve(self, topic: str) -> DeclaredCapture:
        """Returns the capture that this section declares under the key `topic`."""
        table = TableName.parse(self.table)
        return DeclaredCapture(table, topic, self.columns, self.changed, self.tenant, self.shape, self.as_text)


def find_problems(captures: Mapping[str, CaptureSettings]) -> Iterator[KeyProblem]:
    """Yields a problem for each combination of keys that `outbox.capture` would reject."""
    topics: dict[TableName, str] = {}
    for topic, section in captures.items():
        path = ("captures", topic)
        if section.tenant is not None and section.columns is None:
            text = "must be a list if {other} is set, so that a column that is added later does not reach customers"
            yield KeyProblem((*path, "columns"), text, (*path, "tenant"))
        if (first := topics.setdefault(TableName.parse(section.table), topic)) != topic:
            text = "{other} has this table too, but a table can have only one capture; subscribe to that topic instead"
            yield KeyProblem((*path, "table"), text, ("captures", first))
