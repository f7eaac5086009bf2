"""Shows on standard error how far a long command has come: a bar on a terminal, and otherwise a line now and then."""

import contextlib
import itertools
import sys
import time
from collections.abc import Callable
from typing import Self

import click

from relay.cli.printing import OUTPUT_CONTEXT, print_notice
from relay.text.times import format_duration

# A command that ends sooner shows nothing.
_BAR_AFTER_S = 1.0
_LINE_EVERY_S = 5.0


class ProgressDisplay:
    """A `Progress`, and a context manager that finishes its bar. Work on several databases prints lines instead."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._subject = OUTPUT_CONTEXT.get()
        self._has_bar = sys.stderr.isatty() and not self._subject.all_databases
        self._bar = contextlib.ExitStack()
        self._advance: Callable[[int], None] | None = None
        self._what = ""
        self._shown = 0
        self._began_s = self._said_s = self._called_s = clock()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._end_bar()

    def __call__(self, what: str, done: int, total: int | None) -> None:
        now_s = self._clock()
        if what != self._what:
            self._end_bar()
            self._what, self._began_s = what, self._called_s
        self._called_s = now_s
        if self._has_bar and now_s - self._said_s >= _BAR_AFTER_S:
            self._draw(done, total)
        elif not self._has_bar and now_s - self._said_s >= _LINE_EVERY_S:
            self._said_s = now_s
            database = f"{self._subject.database}: " if self._subject.all_databases else ""
            click.echo(f"relay: {database}{_line(what, done, total, now_s - self._began_s)}", err=True)

    def echo(self, text: str) -> None:
        """Prints a part of the result on standard output, below the bar."""
        self._end_bar()
        click.echo(text)

    def print_notice(self, sentence: str) -> None:
        """Prints a remark on a line of its own."""
        self._end_bar()
        print_notice(sentence)

    def _end_bar(self) -> None:
        self._bar.close()
        self._advance, self._shown = None, 0

    def _draw(self, done: int, total: int | None) -> None:
        if self._advance is None:
            # An endless iterable makes a bar without a length.
            endless = itertools.count() if total is None else None
            bar = click.progressbar(endless, total, label=self._what, show_pos=True, width=0, file=sys.stderr)
            self._advance = self._bar.enter_context(bar).update
        self._advance(done - self._shown)
        self._shown = done


def _line(what: str, done: int, total: int | None, passed_s: float) -> str:
    if total is None or not 0 < done <= total:
        return f"{done:,} {what}"
    return f"{done:,} of {total:,} {what}, about {format_duration(passed_s * (total - done) / done)} left"
