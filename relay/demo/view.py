"""Shows the demo's progress: a live table on a terminal, else a line per second."""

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

    def show(self, elapsed_s: float, tally: Counters, jobs: Mapping[str, int]) -> None:
        """Shows the state after `elapsed_s` seconds; `jobs` has the number of jobs by status."""

    def draw(self, elapsed_s: float, headline: str, *details: RenderableType) -> None:
        """Shows any state after `elapsed_s` seconds, with the details if there is room for them."""

    def note(self, text: str) -> None:
        """Reports an event."""


class PlainView:
    """Prints a line per second."""

    def __init__(self) -> None:
        self._next_s = 1.0

    def show(self, elapsed_s: float, tally: Counters, jobs: Mapping[str, int]) -> None:
        """Prints the state if a second has passed since the last line."""
        self.draw(elapsed_s, _headline(tally, jobs))

    def draw(self, elapsed_s: float, headline: str, *_details: RenderableType) -> None:
        """Prints the headline if a second has passed since the last line."""
        if elapsed_s >= self._next_s:
            self._next_s = int(elapsed_s) + 1.0
            print(f"{int(elapsed_s):>4} s  {headline}", flush=True)

    def note(self, text: str) -> None:
        """Prints the event."""
        print(f"        {text}", flush=True)


class LiveView:
    """Updates a table in place."""

    def __init__(self, live: Live) -> None:
        self._live = live
        self._notes: list[str] = []
        self._measured_s = 0.0
        self._accepted = Counter[str]()
        self._rates = dict.fromkeys(SUBSCRIPTIONS, 0.0)

    def show(self, elapsed_s: float, tally: Counters, jobs: Mapping[str, int]) -> None:
        """Draws the state, with the rates of the last second."""
        if (passed_s := elapsed_s - self._measured_s) >= 1.0:
            self._rates = {name: (tally.accepted[name] - self._accepted[name]) / passed_s for name in SUBSCRIPTIONS}
            self._measured_s, self._accepted = elapsed_s, tally.accepted.copy()
        table = Table("destination", "topics", "delivered", "rejected", "per second")
        for name, topics in SUBSCRIPTIONS.items():
            accepted = tally.accepted[name]
            refused = tally.requests[name] - accepted
            table.add_row(name, " ".join(topics), f"{accepted}", f"{refused}", f"{self._rates[name]:.0f}")
        order = (
            "ordering preserved"
            if tally.inversions == 0
            else f"ORDERING VIOLATED {pluralize(tally.inversions, 'time')}"
        )
        style = "green" if tally.inversions == 0 else "bold red"
        self.draw(elapsed_s, _headline(tally, jobs), table, Text(order, style=style))

    def draw(self, elapsed_s: float, headline: str, *details: RenderableType) -> None:
        """Draws the headline, the details and the events so far."""
        notes = (Text(note, style="yellow") for note in self._notes)
        self._live.update(Group(Text(f"{elapsed_s:.0f} s  {headline}"), *details, *notes))

    def note(self, text: str) -> None:
        """Adds the event below the table."""
        self._notes.append(text)


@contextmanager
def open_view(*, plain: bool) -> Iterator[View]:
    """Opens the live table, or prints lines if `plain` or if standard output is not a terminal."""
    if plain or not sys.stdout.isatty():
        yield PlainView()
        return
    with Live(refresh_per_second=4) as live:
        yield LiveView(live)


def _headline(tally: Counters, jobs: Mapping[str, int]) -> str:
    latency_ms = tally.latency_ms()
    p50, p99 = latency_ms.p50, latency_ms.p99
    latency = f"  latency p50 {p50:.1f} ms, p99 {p99:.1f} ms" if p50 is not None and p99 is not None else ""
    backlog = jobs.get("pending", 0) + jobs.get("blocked", 0)
    return (
        f"committed {len(tally.expected)}  delivered {len(tally.delivered)}  in flight {jobs.get('running', 0)}"
        f"  backlog {backlog}  retries {tally.retries}  dead {jobs.get('dead', 0)}{latency}"
    )
