"""Loads the relay's SQL statements. Each is a file `NAME.sql`, and is looked up by NAME, whatever its folder.

A statement can include a shared fragment with `\\ir PART.sql`, like a psql script. Includes can be nested.
"""

import io
import os
import re
from collections.abc import Iterator, Mapping
from datetime import timedelta
from pathlib import Path

lazy from psycopg.types.json import Jsonb  # the outbox-producer build loads SQL without psycopg

from relay.model.fleet import HEARTBEAT_TTL_S

Parameters = Mapping[str, object]
#: The name of a statement, and its parameters.
Statement = tuple[str, Parameters]

_PACKAGE = Path(__file__).parents[1]
_FOLDERS = (
    "database/sql", "engine", "discards", "endpoints", "multidb", "captures", "replay", "timers", "operator",
    "maintenance", "runtime",
)  # fmt: skip
_INCLUDE = re.compile(rb"\\ir (\w+)\.sql")


def _read_files() -> Iterator[tuple[str, bytes]]:
    # Every command reads about 500 files here, which takes twice as long with pathlib.
    for top in _FOLDERS:
        for folder, _, names in os.walk(_PACKAGE / top):
            for name in names:
                if name.endswith(".sql"):
                    with io.FileIO(f"{folder}/{name}") as file:
                        yield name.removesuffix(".sql"), file.readall()


_FILES = dict(_read_files())


def _expand(name: str) -> bytes:
    return _INCLUDE.sub(lambda part: _expand(part[1].decode()), _FILES[name])


#: The names of the SQL fragments: files that are included by other files and never run on their own.
FRAGMENTS = {name.decode() for text in _FILES.values() for name in _INCLUDE.findall(text)}
SQL = {name: _expand(name) for name in _FILES if name not in FRAGMENTS}
#: The parameters that have the same value in every statement, so that no caller passes them.
CONSTANT_PARAMETERS: Parameters = {"alive": timedelta(seconds=HEARTBEAT_TTL_S)}


def as_jsonb(value: object) -> object:
    """Wraps a value for a parameter of type jsonb."""
    return Jsonb(value)
