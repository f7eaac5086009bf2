"""Configuration files for one database or several."""

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any

#: The name of a single database.
SINGLE = ""

Groups = dict[str, dict[str, Any]]


def named_databases(dsns: Mapping[str, object]) -> dict[str, Any]:
    """The section `databases` that names these databases. A value is a connection string, or a reference to one."""
    return {"named": {name: {"dsn": dsn} for name, dsn in dsns.items()}}


def database_settings(
    dsns: Mapping[str, object], listed: Mapping[str, object] | None = None, **database: object
) -> Groups:
    """The groups for a `SINGLE` database, or for these named ones and the section `databases.listed`.

    `database` has the keys that hold for each of them, such as `sleep_after_s`.
    """
    if SINGLE in dsns:
        return {"database": {**database, "dsn": dsns[SINGLE]}}
    return {"database": database, "databases": named_databases(dsns) | ({"listed": listed} if listed else {})}


def dsn_reference(variables: dict[str, str], dsn: str) -> dict[str, str]:
    """Adds a connection string to `variables`, and returns a reference to it. A file may hold no password."""
    name = f"DSN_{len(variables)}"
    variables[name] = dsn
    return {"env": name}


def merge_groups(usual: Mapping[str, Mapping[str, object]], groups: Mapping[str, Mapping[str, object]]) -> Groups:
    """The groups of both. A key in `groups` replaces the usual one."""
    return {group: {**usual.get(group, {}), **groups.get(group, {})} for group in {**usual, **groups}}


def write(file: Path, content: Mapping[str, object]) -> None:
    """Replaces the file in one step, so that a running replica never reads half of it."""
    unfinished = file.with_suffix(".new")
    unfinished.write_text(json.dumps(content))  # JSON is YAML too
    unfinished.replace(file)
