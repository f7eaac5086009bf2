"""Faster replacements for psycopg's placeholder parsing and for some of its type adapters."""

import functools
import re
import struct
from collections.abc import Callable, Sequence
from datetime import UTC, datetime, timedelta
from types import NoneType
from typing import Any

import psycopg
from psycopg.abc import Buffer, DumperKey
from psycopg.adapt import AdaptersMap, Dumper, Loader, PyFormat
from psycopg.pq import Format
from psycopg.types.array import ListBinaryDumper
from psycopg.types.numeric import Int8BinaryDumper, Int8Dumper
from psycopg.types.string import TextLoader

from relay.text.times import EARLIEST, LATEST


@functools.cache
def adapters() -> AdaptersMap:
    """Returns the adapter map that all connections share as their psycopg `context`.

    Registering the adapters per connection would copy 13 KiB of psycopg's lookup tables each time.
    """
    shared = AdaptersMap(psycopg.adapters)
    # Send every int as int8. psycopg picks the type by magnitude, so each combination of small and large values would
    # need its own prepared statement.
    shared.register_dumper(int, Int8BinaryDumper)
    shared.register_dumper(int, Int8Dumper)
    shared.register_dumper(list, _ListDumper)
    shared.register_loader("timestamptz", _TimestamptzLoader)
    return shared


def read_times_as_text(adapter_map: AdaptersMap) -> None:
    """Loads timestamptz and interval as text, because psycopg parses only the default DateStyle and IntervalStyle."""
    for name in ("timestamptz", "interval"):
        adapter_map.register_loader(name, TextLoader)


@functools.cache
def number_parameters(statement: bytes) -> tuple[bytes, tuple[str, ...]]:
    """Replaces named placeholders with $1, $2, …. Returns the new statement and the parameter names in that order.

    The result is cached, whereas psycopg would parse a long statement again on every execution.
    """
    names: dict[str, int] = {}

    def number(match: re.Match[bytes]) -> bytes:
        return b"$%d" % names.setdefault(match[1].decode(), len(names) + 1) if match[1] else b"%"

    text = re.sub(rb"%\((\w+)\)s|%%", number, statement)
    return text, tuple(names)


_NULL = struct.pack(">i", -1)
_TRUE, _FALSE = b"\0\0\0\1\1", b"\0\0\0\1\0"
_pack_header = struct.Struct(">5i").pack
_pack_length = struct.Struct(">i").pack
_pack_int = struct.Struct(">iq").pack
_pack_float = struct.Struct(">id").pack


class _ArrayDumper(Dumper):
    """Encodes a homogeneous list as a binary array, with less per-element overhead than psycopg's dumper."""

    format = Format.BINARY

    def __init__(self, array_oid: int, element_oid: int, pack: Callable[[Sequence[Any]], list[bytes]]) -> None:
        self.cls, self.oid = list, array_oid
        self._element_oid = element_oid
        self._pack = pack

    def dump(self, obj: list[Any]) -> bytes:
        return _pack_header(1, 1, self._element_oid, len(obj), 1) + b"".join(self._pack(obj))


def _pack_text(texts: Sequence[str | None]) -> list[bytes]:
    # Arrays usually repeat a few strings, such as job statuses, so each distinct string is encoded only once.
    packed = dict.fromkeys(texts, _NULL)
    for text in packed:
        if text is not None:
            encoded = text.encode()
            packed[text] = _pack_length(len(encoded)) + encoded
    return [packed[text] for text in texts]


class _NullArrayDumper(Dumper):
    """Encodes a list that is empty or contains only None. It is sent as text, so that the server infers its type."""

    def dump(self, obj: list[None]) -> bytes:
        return b"{%b}" % b",".join([b"NULL"] * len(obj))


_ARRAYS: dict[type, Dumper] = {
    NoneType: _NullArrayDumper(list),
    int: _ArrayDumper(1016, 20, lambda ints: [_NULL if n is None else _pack_int(8, n) for n in ints]),
    float: _ArrayDumper(1022, 701, lambda floats: [_NULL if x is None else _pack_float(8, x) for x in floats]),
    bool: _ArrayDumper(1000, 16, lambda bools: [_NULL if x is None else _TRUE if x else _FALSE for x in bools]),
    str: _ArrayDumper(1009, 25, _pack_text),
}


def _item_type(items: list[Any]) -> type:
    """Returns the type of the first item that is not None."""
    for item in items:
        if item is not None:
            return type(item)
    return NoneType


class _ListDumper(ListBinaryDumper):
    """Selects a dumper from _ARRAYS by the type of the list's items, and falls back to psycopg for other types."""

    def get_key(self, obj: list[Any], format: PyFormat) -> DumperKey:  # noqa: A002 - psycopg's name
        kind = _item_type(obj)
        return (list, kind) if kind in _ARRAYS else super().get_key(obj, format)

    def upgrade(self, obj: list[Any], format: PyFormat) -> Any:  # noqa: A002 - psycopg's name
        return _ARRAYS.get(_item_type(obj)) or super().upgrade(obj, format)


class _TimestamptzLoader(Loader):
    """Reads a timestamptz, clamped to the years 1 to 9999 that Python's datetime can hold.

    psycopg's own loader raises an error instead, so one such row would fail every claim and listing that includes it.
    """

    format = Format.BINARY
    _EPOCH = datetime(2000, 1, 1, tzinfo=UTC)

    def load(self, data: Buffer) -> datetime:
        microseconds = int.from_bytes(data, "big", signed=True)
        try:
            return self._EPOCH + timedelta(microseconds=microseconds)
        except OverflowError:
            return EARLIEST if microseconds < 0 else LATEST
