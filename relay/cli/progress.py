"""Shows the progress of a long command on standard error: a progress bar on a terminal, otherwise periodic lines."""

import contextlib
import itertools
import sys
import time
from collections.abc import Callable
from typing import Self

import click

from relay.cli.printing import OUTPUT_CONTEXT, print_notice
from relay.text.times import format_duration

# The delay before the progress bar appears, and the interval between progress lines. Quick commands show no progress.
_BAR_DELAY_S = 1.0
_LINE_INTERVAL_S = 5.0


class ProgressDisplay:
    """A `ProgressCallback` that displays progress, and a context manager that closes the progress bar on exit.

    A command that runs on all databases prints lines instead of a bar, even on a terminal.
    """

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._output_context = OUTPUT_CONTEXT.get()
        self._uses_bar = sys.stderr.isatty() and not self._output_context.all_databases
        self._bar = contextlib.ExitStack()
        self._advance: Callable[[int], None] | None = None
        self._label = ""
        self._bar_position = 0
        self._phase_started_s = self._last_line_s = self._last_call_s = clock()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._end_bar()

    def __call__(self, label: str, done: int, total: int | None) -> None:
        now_s = self._clock()
        if label != self._label:
            self._end_bar()
            self._label, self._phase_started_s = label, self._last_call_s
        self._last_call_s = now_s
        if self._uses_bar and now_s - self._last_line_s >= _BAR_DELAY_S:
            self._draw(done, total)
        elif not self._uses_bar and now_s - self._last_line_s >= _LINE_INTERVAL_S:
            self._last_line_s = now_s
            database = f"{self._output_context.database}: " if self._output_context.all_databases else ""
            click.echo(
                f"relay: {database}{_progress_line(label, done, total, now_s - self._phase_started_s)}", err=True
            )

    def echo(self, text: str) -> None:
        """Closes the progress bar and prints `text` on standard output."""
        self._end_bar()
        click.echo(text)

    def print_notice(self, message: str) -> None:
        """Closes the progress bar and prints `message` on standard error."""
        self._end_bar()
        print_notice(message)

    def _end_bar(self) -> None:
        self._bar.close()
        self._advance, self._bar_position = None, 0

    def _draw(self, done: int, total: int | None) -> None:
        if self._advance is None:
            # If the total is unknown, an infinite iterable makes click draw an indeterminate progress bar.
            infinite = itertools.count() if total is None else None
            bar = click.progressbar(infinite, total, label=self._label, show_pos=True, width=0, file=sys.stderr)
            self._advance = self._bar.enter_context(bar).update
        self._advance(done - self._bar_position)
        self._bar_position = done


def _progress_line(label: str, done: int, total: int | None, elapsed_s: float) -> str:
    if total is None or not 0 < done <= total:
        return f"{done:,} {label}"
    return f"{done:,} of {total:,} {label}, about {format_duration(elapsed_s * (total - done) / done)} left"
