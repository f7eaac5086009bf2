"""The rows that statements return, whose columns are read by name."""

import functools
import inspect
from collections import namedtuple
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any, TypeVar

_T = TypeVar("_T")


class Row(tuple[Any, ...]):
    """A tuple that also has each column as an attribute, under the name that the statement gives it."""

    __slots__ = ()

    if TYPE_CHECKING:

        def __getattr__(self, column: str) -> Any: ...

    def into(self, kind: Callable[..., _T], /, *, prefix: str = "", **others: object) -> _T:
        """Returns a `kind`, such as a dataclass, with each field taken from the column of the same name.

        The names of these columns begin with `prefix`. `others` has the fields that have no column, or that need
        another value than the column's. Raises TypeError if a field without a default is in neither.
        """
        columns = {name: getattr(self, prefix + name) for name in _fields(kind) if prefix + name in self._fields}
        return kind(**(columns | others))


RowMaker = Callable[[Iterable[Any]], Row]


@functools.cache
def row_maker(columns: tuple[bytes | None, ...]) -> RowMaker:
    """Returns the function that makes a row of a result with these column names, as libpq reports them."""
    # A column without a usable name, such as `?column?`, can be read only by its position.
    named = namedtuple("Row", [(name or b"").decode() for name in columns], rename=True)  # type: ignore[misc]  # noqa: PYI024
    # Only its attributes are taken. Its constructor is written in Python, and would run for every claimed job.
    attributes = {name: getattr(named, name) for name in ("_fields", *named._fields)}
    return type("Row", (Row,), {"__slots__": (), **attributes})


@functools.cache
def _fields(kind: Callable[..., object]) -> tuple[str, ...]:
    return tuple(inspect.signature(kind).parameters)
