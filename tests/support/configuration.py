"""Builds and writes configuration files for one or several databases."""

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any

#: The name that stands for the only database of a single-database installation.
SINGLE = ""

Groups = dict[str, dict[str, Any]]


def named_databases(dsns: Mapping[str, object]) -> dict[str, Any]:
    """Returns the `databases` section for `dsns`, which maps names to connection strings or references to them."""
    return {"named": {name: {"dsn": dsn} for name, dsn in dsns.items()}}


def database_settings(
    dsns: Mapping[str, object], listed: Mapping[str, object] | None = None, **database: object
) -> Groups:
    """Returns the settings for the `SINGLE` database, or for named databases and an optional `databases.listed`.

    `database` contains the settings that apply to every database, such as `sleep_after_s`.
    """
    if SINGLE in dsns:
        return {"database": {**database, "dsn": dsns[SINGLE]}}
    return {"database": database, "databases": named_databases(dsns) | ({"listed": listed} if listed else {})}


def dsn_reference(variables: dict[str, str], dsn: str) -> dict[str, str]:
    """Adds a DSN to `variables` and returns a reference to it, as a configuration file must not contain a password."""
    name = f"DSN_{len(variables)}"
    variables[name] = dsn
    return {"env": name}


def merge_groups(usual: Mapping[str, Mapping[str, object]], groups: Mapping[str, Mapping[str, object]]) -> Groups:
    """Merges two sets of configuration sections. Within a section, a key in `groups` overrides the key in `usual`."""
    return {group: {**usual.get(group, {}), **groups.get(group, {})} for group in {**usual, **groups}}


def write(file: Path, content: Mapping[str, object]) -> None:
    """Replaces the file atomically, so that a running replica never reads a partial file."""
    unfinished = file.with_suffix(".new")
    unfinished.write_text(json.dumps(content))  # JSON is valid YAML
    unfinished.replace(file)
