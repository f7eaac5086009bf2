"""Parses and formats table names in SQL syntax, such as `shop.orders` or `"Order"`, without a database."""

import re
from dataclasses import dataclass
from typing import Self

# Characters outside ASCII count as letters. Compiling a range that lists them would take 20 ms.
_LETTER = r"[A-Za-z_]|[^\0-\x7f]"
_IDENTIFIER = rf'"(?:[^"\0]|"")+"|(?:{_LETTER})(?:{_LETTER}|[0-9$])*'
_TABLE = re.compile(rf"(?:({_IDENTIFIER})\.)?({_IDENTIFIER})")
_COLUMN = re.compile(rf"(?P<table>{_TABLE.pattern})\.(?P<column>{_IDENTIFIER})")
#: PostgreSQL truncates longer names.
MAX_NAME_BYTES = 63


@dataclass(frozen=True, slots=True, order=True)
class TableName:
    """A table's schema and name, as the system catalog stores them. `str` gives the text that `regclass` accepts."""

    schema: str
    name: str

    @classmethod
    def parse(cls, text: str) -> Self:
        """Returns the table that `text` names. The default schema is `public`. Raises ValueError."""
        if not (match := _TABLE.fullmatch(text)):
            raise ValueError("""expected a table name in SQL syntax, such as shop.orders or '"Order Lines"'""")
        return cls(_unquote(match[1] or "public"), _unquote(match[2]))

    def __str__(self) -> str:
        return f"{_quote(self.schema)}.{_quote(self.name)}"


@dataclass(frozen=True, slots=True, order=True)
class ColumnName:
    """A column of a table."""

    table: TableName
    name: str

    @classmethod
    def parse(cls, text: str) -> Self:
        """Parses TABLE.COLUMN. As everywhere in the configuration, a column keeps its case. Raises ValueError."""
        if not (match := _COLUMN.fullmatch(text)):
            raise ValueError("expected a table and its column, such as issue.repo_id")
        column = match["column"]
        return cls(TableName.parse(match["table"]), _unquote(column) if column.startswith('"') else column)

    def __str__(self) -> str:
        return f"{self.table}.{_quote(self.name)}"


def _unquote(identifier: str) -> str:
    if identifier.startswith('"'):
        name = identifier[1:-1].replace('""', '"')
    else:  # PostgreSQL folds only ASCII letters
        name = re.sub(r"[A-Z]+", lambda match: match[0].lower(), identifier)
    if len(name.encode()) > MAX_NAME_BYTES:
        raise ValueError(f"a PostgreSQL name has at most {MAX_NAME_BYTES} bytes")
    return name


def _quote(name: str) -> str:
    return name if re.fullmatch(r"[a-z_][a-z0-9_]*", name) else '"' + name.replace('"', '""') + '"'
