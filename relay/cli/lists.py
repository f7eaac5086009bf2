"""Prints a list that a command has read from one database, or from each of several."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Generic, TypeVar

import click

from relay.cli import output
from relay.cli.multidb.targets import print_merged_notices, read_all, targets_all
from relay.config import Settings
from relay.text.times import TimeRange

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class ListResult(Generic[T]):
    """The rows of one database, the range that selected them, and the remarks that follow the list."""

    rows: Sequence[T]
    time_range: TimeRange | None = None
    notices: Sequence[str] = ()


def limit_notices(limit: int, *, has_more: bool) -> list[str]:
    """Returns the remark for a list that --limit has cut off."""
    return [f"there may be more: try --limit {10 * limit}"] if has_more else []


class IncrementalPrinter(Generic[T]):
    """The first `rows` of a list of one database, which are printed while its search goes on.

    `text` is that of `print_list`. The head of the table is repeated only if later rows add a column.
    """

    def __init__(self, text: Callable[[Sequence[T]], str], *, as_json: bool) -> None:
        self.printed_rows = list[T]()
        self._text = text
        self._as_json = as_json

    def print(
        self, so_far: Sequence[T], time_range: TimeRange | None, database: str, echo: Callable[[str], None]
    ) -> None:
        """Prints those of the rows that are new."""
        if new := so_far[len(self.printed_rows) :]:
            as_json = (output.as_json(row, time_range, database=database) for row in new)
            echo("\n".join(as_json) if self._as_json else self.format_remaining(new))
            self.printed_rows += new

    def format_remaining(self, rows: Sequence[T]) -> str:
        """Returns the text of the rows that follow the printed ones."""
        if not self.printed_rows:
            return self._text(rows)
        head, *lines = self._text([*self.printed_rows, *rows]).split("\n")
        is_same = head.split() == self._text(self.printed_rows).split("\n")[0].split()
        return "\n".join(([] if is_same else [head]) + lines[len(self.printed_rows) :])


async def print_list(
    context: click.Context,
    settings: Settings,
    read: Callable[[Settings], Awaitable[ListResult[T]]],
    text: Callable[[Sequence[T]], str],
    *,
    as_json: bool,
    merge: Callable[[list[tuple[str, T]]], list[tuple[str, T]]] = lambda rows: rows,
) -> int:
    """Prints what `read` finds, and returns the exit code.

    `text` returns a head and a line for each row, to which several databases add a column. Their rows follow each
    other, unless `merged` arranges them.
    """
    covered = await read_all(context, settings, read)
    print_results(covered.results, text, multidb=targets_all(context, settings), as_json=as_json, merge=merge)
    return covered.report_failures()


def print_results(
    found: Mapping[str, ListResult[T]],
    text: Callable[[Sequence[T]], str],
    *,
    multidb: bool,
    as_json: bool,
    merge: Callable[[list[tuple[str, T]]], list[tuple[str, T]]] = lambda rows: rows,
) -> None:
    """Prints the rows and the remarks of each database, as `print_list` describes."""
    rows = [(name, row) for name, each in found.items() for row in each.rows]
    rows = merge(rows) if multidb else rows
    if as_json:
        for name, row in rows:
            click.echo(output.as_json(row, found[name].time_range, database=name))
    elif found:
        lines = text([row for _, row in rows]).split("\n")
        if multidb and rows:
            names = ["DATABASE", *(name for name, _ in rows)]
            lines[: len(names)] = output.table(list(zip(names, lines, strict=False)))
        if any(lines):
            click.echo("\n".join(lines))
    print_merged_notices({name: each.notices for name, each in found.items()}, multidb=multidb)
