"""Validates the rows that the `databases.listed` query returns.

The rows are untrusted: someone who can write them must not be able to make the relay send its password to another host.
"""

import re
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass

from relay.model.multidb import NAME_PATTERN

#: If the query returns more rows than this, the entire result is rejected.
MAX_ROWS = 10_000
#: A single host name or IP address. libpq would treat a comma as a host separator, and a leading / or @ as a Unix
#: socket.
HOST = re.compile(r"[A-Za-z0-9_:][A-Za-z0-9_.:-]{0,252}")

_ADDRESS_COLUMNS = ("host", "port", "dbname")
# PostgreSQL truncates longer names, which could connect the relay to a different database.
_MAX_DBNAME_BYTES = 63
_MAX_SHOWN_LENGTH = 70


@dataclass(frozen=True, slots=True)
class ListedRow:
    """A valid row. `address` contains the libpq parameters (host, port, dbname) that override the base DSN."""

    name: str
    address: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class ValidatedRows:
    """The valid rows in query order, and an error message for each rejected database name."""

    rows: Sequence[ListedRow]
    errors: Mapping[str, str]


def list_error(columns: Sequence[str], rows: int) -> str | None:
    """Returns an error message if the query's columns or row count make the entire result unusable, or else None."""
    if unknown := [column for column in columns if column not in {"name", *_ADDRESS_COLUMNS}]:
        return (
            f"the query returns the column {_format_value(unknown[0])}, but only name, host, port and dbname are "
            "allowed; set other parameters in databases.listed.base_dsn"
        )
    if repeated := [column for column, count in Counter(columns).items() if count > 1]:
        return f"the query returns the column {repeated[0]} twice; remove one"
    if "name" not in columns:
        return "the query returns no column called name; add one, as in SELECT tenant AS name, dbname"
    if len(columns) == 1:
        return "the query returns none of the columns host, port and dbname; add one, as in SELECT name, name AS dbname"
    if rows > MAX_ROWS:
        return (
            f"the query returns more than {MAX_ROWS:,} rows; narrow it, and serve the remaining databases with "
            "another relay"
        )
    return None


def validate_rows(
    rows: Sequence[Mapping[str, object]], *, hosts: Sequence[str], named: Collection[str]
) -> ValidatedRows:
    """Validates each row. `hosts` is the host allowlist, and `named` contains the names in `databases.named`."""
    counts = Counter(str(row["name"]) for row in rows)
    valid, errors = [], {}
    for row in rows:
        name = "" if row["name"] is None else str(row["name"])
        address = {key: str(row[key]) for key in _ADDRESS_COLUMNS if row.get(key) is not None}
        if not NAME_PATTERN.fullmatch(name):
            advice = "use 1 to 63 characters from a-z 0-9 _ -, beginning with a letter or digit"
            errors[name] = f"{_format_value(name)} is not a valid database name; {advice}"
        elif counts[name] > 1:
            errors[name] = f"{name} is in {counts[name]} rows of the list; give each database a unique name"
        elif name in named:
            errors[name] = (
                f"{name} is in the list and in databases.named, which takes precedence; remove one of the two"
            )
        elif error := _address_error(address, hosts):
            errors[name] = f"{name} {error}"
        else:
            valid.append(ListedRow(name, address))
    return ValidatedRows(valid, errors)


def _address_error(address: Mapping[str, str], hosts: Sequence[str]) -> str | None:
    host, port, dbname = (address.get(key) for key in _ADDRESS_COLUMNS)
    if not address:
        return "has no host, port or dbname; set one of them"
    if host is not None and not HOST.fullmatch(host):
        return f"has the invalid host {_format_value(host)}; use a single host name or IP address"
    if host is not None and not any(_host_matches(pattern.lower(), host.lower()) for pattern in hosts):
        return f"has the host {host}, which databases.listed.hosts does not allow; correct the row, or add the host"
    if port is not None and not (re.fullmatch("[1-9][0-9]{0,4}", port) and int(port) < 65_536):
        return f"has the invalid port {_format_value(port)}; use a number from 1 to 65535"
    if dbname is not None and not (0 < len(dbname.encode()) <= _MAX_DBNAME_BYTES and _is_plain(dbname)):
        return f"has the invalid dbname {_format_value(dbname)}; use a database name of 1 to {_MAX_DBNAME_BYTES} bytes"
    return None


def _host_matches(pattern: str, host: str) -> bool:
    return host.endswith(pattern[1:]) if pattern.startswith("*.") else host == pattern


def _is_plain(text: str) -> bool:
    """Whether `text` is printable and does not look like a connection string."""
    return text.isprintable() and "=" not in text and "://" not in text


def _format_value(text: str) -> str:
    """Formats a value for an error message, but hides a connection string, which may contain a password."""
    if any(marker in text for marker in ("=", "@", "://")):
        return "(not shown: it looks like a connection string)"
    return ascii(text[:_MAX_SHOWN_LENGTH]) + ("…" if len(text) > _MAX_SHOWN_LENGTH else "")
