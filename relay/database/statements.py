"""Loads the relay's SQL statements. Each is a file `NAME.sql`, and is looked up by NAME, whatever its folder."""

from collections.abc import Iterator, Mapping
from datetime import timedelta
from pathlib import Path

from psycopg.types.json import Jsonb

from relay.model.fleet import ALIVE_S

Parameters = Mapping[str, object]
#: The name of a statement, and its parameters.
Statement = tuple[str, Parameters]

_PACKAGE = Path(__file__).parents[1]
_FOLDERS = ("database/sql", "engine", "discards", "endpoints", "databases", "captures", "replay", "timers")


def _files() -> Iterator[Path]:
    for folder in _FOLDERS:
        yield from (_PACKAGE / folder).rglob("*.sql")


SQL = {file.stem: file.read_bytes() for file in _files()}
#: The parameters that have the same value in every statement, so that no caller passes them.
CONSTANTS: Parameters = {"alive": timedelta(seconds=ALIVE_S)}


def as_jsonb(value: object) -> object:
    """Wraps a value for a parameter of type jsonb."""
    return Jsonb(value)
