"""The statements of the whole package. Each is a file `NAME.sql`, and is known by that name in whichever folder."""

from collections.abc import Iterator, Mapping
from pathlib import Path

Parameters = Mapping[str, object]

_PACKAGE = Path(__file__).parents[1]
_FOLDERS = ("database/sql", "engine", "discards", "endpoints", "databases", "captures", "replay")


def _files() -> Iterator[Path]:
    for folder in _FOLDERS:
        yield from (_PACKAGE / folder).rglob("*.sql")


SQL = {file.stem: file.read_bytes() for file in _files()}
