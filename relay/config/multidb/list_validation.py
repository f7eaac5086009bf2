"""Checks the rows of the query that lists databases. Whoever can write them must not get the relay's password."""

import re
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass

from relay.model.multidb import NAME_PATTERN

#: A longer list is refused.
MAX_ROWS = 10_000
#: One name or address. libpq would read a comma as a second host, and a leading / or @ as a socket.
HOST = re.compile(r"[A-Za-z0-9_:][A-Za-z0-9_.:-]{0,252}")

_ADDRESS = ("host", "port", "dbname")
# PostgreSQL would cut a longer name, and so open another database.
_DBNAME_BYTES = 63
_SHOWN = 70


@dataclass(frozen=True, slots=True)
class ListedRow:
    """A valid row. `address` has the parameters of libpq that it replaces."""

    name: str
    address: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class ValidatedRows:
    """The valid rows in their order, and what is wrong with each other name."""

    rows: Sequence[ListedRow]
    errors: Mapping[str, str]


def list_error(columns: Sequence[str], rows: int) -> str | None:
    """Return why the whole list cannot be used, or None."""
    if unknown := [each for each in columns if each not in {"name", *_ADDRESS}]:
        return (
            f"the query returns the column {_shown(unknown[0])}, but only name, host, port and dbname are allowed; "
            "set other parameters in databases.listed.base_dsn"
        )
    if repeated := [each for each, count in Counter(columns).items() if count > 1]:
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
    """Check each row. `hosts` are those that a row may have, and `named` the databases in the file."""
    counts = Counter(str(row["name"]) for row in rows)
    valid, faults = [], {}
    for row in rows:
        name = "" if row["name"] is None else str(row["name"])
        address = {key: str(row[key]) for key in _ADDRESS if row.get(key) is not None}
        if not NAME_PATTERN.fullmatch(name):
            advice = "use 1 to 63 characters from a-z 0-9 _ -, beginning with a letter or digit"
            faults[name] = f"{_shown(name)} is not a valid database name; {advice}"
        elif counts[name] > 1:
            faults[name] = f"{name} is in {counts[name]} rows of the list; give each database a unique name"
        elif name in named:
            faults[name] = (
                f"{name} is in the list and in databases.named, which takes precedence; remove one of the two"
            )
        elif fault := _address_fault(address, hosts):
            faults[name] = f"{name} {fault}"
        else:
            valid.append(ListedRow(name, address))
    return ValidatedRows(valid, faults)


def _address_fault(address: Mapping[str, str], hosts: Sequence[str]) -> str | None:
    host, port, dbname = (address.get(key) for key in _ADDRESS)
    if not address:
        return "has no host, port or dbname; set one of them"
    if host is not None and not HOST.fullmatch(host):
        return f"has the invalid host {_shown(host)}; use a single host name or IP address"
    if host is not None and not any(_allows(each.lower(), host.lower()) for each in hosts):
        return f"has the host {host}, which databases.listed.hosts does not allow; correct the row, or add the host"
    if port is not None and not (re.fullmatch("[1-9][0-9]{0,4}", port) and int(port) < 65_536):
        return f"has the invalid port {_shown(port)}; use a number from 1 to 65535"
    if dbname is not None and not (0 < len(dbname.encode()) <= _DBNAME_BYTES and _is_plain(dbname)):
        return f"has the invalid dbname {_shown(dbname)}; use a database name of 1 to {_DBNAME_BYTES} bytes"
    return None


def _allows(pattern: str, host: str) -> bool:
    return host.endswith(pattern[1:]) if pattern.startswith("*.") else host == pattern


def _is_plain(text: str) -> bool:
    """Whether `text` is printable and does not look like a connection string."""
    return text.isprintable() and "=" not in text and "://" not in text


def _shown(text: str) -> str:
    """Return a value of the list for a message. A connection string in the wrong column may contain a password."""
    if any(each in text for each in ("=", "@", "://")):
        return "(not shown: it looks like a connection string)"
    return ascii(text[:_SHOWN]) + ("…" if len(text) > _SHOWN else "")
