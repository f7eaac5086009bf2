"""Shows the demo's progress: a live table on a terminal, or one line per second otherwise."""

import sys
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Protocol

from rich.console import Group, RenderableType
from rich.live import Live
from rich.table import Table
from rich.text import Text

from relay.demo.report import SUBSCRIPTIONS, Counters
from relay.text.counts import pluralize


class View(Protocol):
    """Shows the demo's progress."""

    def show(self, elapsed_s: float, counters: Counters, jobs: Mapping[str, int]) -> None:
        """Shows the default demo's progress after `elapsed_s` seconds. `jobs` maps each status to its job count."""

    def draw(self, elapsed_s: float, headline: str, *details: RenderableType) -> None:
        """Shows the elapsed time and `headline`. Only the live view also shows `details`."""

    def note(self, text: str) -> None:
        """Shows a one-time message, such as that a replica was killed."""


class PlainView:
    """Prints a line per second."""

    def __init__(self) -> None:
        self._next_s = 1.0

    def show(self, elapsed_s: float, counters: Counters, jobs: Mapping[str, int]) -> None:
        """Prints the progress if a second has passed since the last line."""
        self.draw(elapsed_s, _headline(counters, jobs))

    def draw(self, elapsed_s: float, headline: str, *_details: RenderableType) -> None:
        """Prints the headline if a second has passed since the last line."""
        if elapsed_s >= self._next_s:
            self._next_s = int(elapsed_s) + 1.0
            print(f"{int(elapsed_s):>4} s  {headline}", flush=True)

    def note(self, text: str) -> None:
        """Prints the message immediately."""
        print(f"        {text}", flush=True)


class LiveView:
    """Updates a table in place."""

    def __init__(self, live: Live) -> None:
        self._live = live
        self._notes: list[str] = []
        self._measured_s = 0.0
        self._accepted = Counter[str]()
        self._rates = dict.fromkeys(SUBSCRIPTIONS, 0.0)

    def show(self, elapsed_s: float, counters: Counters, jobs: Mapping[str, int]) -> None:
        """Redraws the table, with each destination's delivery rate over the last second."""
        if (interval_s := elapsed_s - self._measured_s) >= 1.0:
            self._rates = {
                name: (counters.accepted[name] - self._accepted[name]) / interval_s for name in SUBSCRIPTIONS
            }
            self._measured_s, self._accepted = elapsed_s, counters.accepted.copy()
        table = Table("destination", "topics", "delivered", "rejected", "per second")
        for name, topics in SUBSCRIPTIONS.items():
            accepted = counters.accepted[name]
            rejected = counters.requests[name] - accepted
            table.add_row(name, " ".join(topics), f"{accepted}", f"{rejected}", f"{self._rates[name]:.0f}")
        ordering = (
            "ordering preserved"
            if counters.inversions == 0
            else f"ORDERING VIOLATED {pluralize(counters.inversions, 'time')}"
        )
        style = "green" if counters.inversions == 0 else "bold red"
        self.draw(elapsed_s, _headline(counters, jobs), table, Text(ordering, style=style))

    def draw(self, elapsed_s: float, headline: str, *details: RenderableType) -> None:
        """Draws the headline, the details and all notes so far."""
        notes = (Text(note, style="yellow") for note in self._notes)
        self._live.update(Group(Text(f"{elapsed_s:.0f} s  {headline}"), *details, *notes))

    def note(self, text: str) -> None:
        """Adds a message below the table."""
        self._notes.append(text)


@contextmanager
def open_view(*, plain: bool) -> Iterator[View]:
    """Yields a LiveView, or a PlainView if `plain` is true or standard output is not a terminal."""
    if plain or not sys.stdout.isatty():
        yield PlainView()
        return
    with Live(refresh_per_second=4) as live:
        yield LiveView(live)


def _headline(counters: Counters, jobs: Mapping[str, int]) -> str:
    latency_ms = counters.latency_ms()
    p50, p99 = latency_ms.p50, latency_ms.p99
    latency = f"  latency p50 {p50:.1f} ms, p99 {p99:.1f} ms" if p50 is not None and p99 is not None else ""
    backlog = jobs.get("pending", 0) + jobs.get("blocked", 0)
    return (
        f"committed {len(counters.expected)}  delivered {len(counters.delivered)}  in flight {jobs.get('running', 0)}"
        f"  backlog {backlog}  retries {counters.retries}  dead {jobs.get('dead', 0)}{latency}"
    )
