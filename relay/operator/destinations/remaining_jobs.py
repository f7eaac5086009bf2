"""Messages of `relay sync` about jobs left over from a retired or previously registered destination."""

import shlex
from collections.abc import Collection
from dataclasses import dataclass
from datetime import UTC, datetime

from relay.operator.status.snapshot import DestinationStatus, Status
from relay.text.counts import pluralize


@dataclass(frozen=True, slots=True)
class _LeftoverJobs:
    """Counts of a destination's unfinished jobs and dead letters. A count equal to `cap` is a lower bound."""

    destination: str
    waiting: int
    running: int
    dead: int
    cap: int

    def format_counts(self) -> str:
        """Returns the counts that are not zero, such as "2 waiting jobs, 1 dead letter"."""
        counts = ((self.waiting, "waiting job"), (self.running, "running job"), (self.dead, "dead letter"))
        return ", ".join(pluralize(number, noun, cap=self.cap) for number, noun in counts if number)

    def _removal_advice(self, options: str) -> list[str]:
        """Returns advice on the commands that cancel or discard these jobs. `options` are the CLI flags to use."""
        advice = []
        if self.waiting:
            advice.append(f"`relay job cancel {options}` cancels the waiting jobs")
        if self.dead:
            advice.append(f"`relay dead discard {options}` discards the dead letters")
        return advice


@dataclass(frozen=True, slots=True)
class RemainingJobs(_LeftoverJobs):
    """The unfinished jobs and dead letters of a retired destination."""

    @property
    def message(self) -> str:
        """A message with the counts of the remaining jobs, and the commands that remove them."""
        advice = []
        if self.waiting or self.running:
            advice.append("only replicas that still have it in their configuration deliver its jobs")
        advice += self._removal_advice(f"--destination {self.destination}")
        return f"{self.destination} is retired and still has {self.format_counts()}: {'; '.join(advice)}"


@dataclass(frozen=True, slots=True)
class InheritedJobs(_LeftoverJobs):
    """Jobs that already existed under a destination's name when it was registered, at the time `until`.

    They may have been meant for an earlier destination with the same name.
    """

    until: datetime

    @property
    def message(self) -> str:
        """A message with the counts of the inherited jobs, and commands that select these jobs but no newer ones."""
        options = shlex.join(("--destination", self.destination, "--until", self.until.astimezone(UTC).isoformat()))
        advice = [f"`relay job list {options}` lists them", *self._removal_advice(options)]
        return (
            f"{self.destination} inherits {self.format_counts()} from before this registration; inherited jobs use "
            f"the current URL: {'; '.join(advice)}"
        )


def count_remaining(status: Status, names: Collection[str]) -> list[RemainingJobs]:
    """Returns the remaining job counts of the named destinations, omitting destinations without any such jobs."""
    found = [
        RemainingJobs(
            each.name,
            each.due + each.later + each.blocked,
            each.running,
            each.dead,
            _display_cap(each, status.cap),
        )
        for each in status.destinations
        if each.name in names
    ]
    return [each for each in found if each.waiting or each.running or each.dead]


def _display_cap(destination: DestinationStatus, cap: int) -> int:
    """Returns `cap` if any count is capped. Otherwise returns a cap above all counts, so that they print as exact."""
    is_capped = destination.display_cap("due", "later", "running", "blocked", "dead") is not None
    return cap if is_capped else max(cap, destination.unfinished + 1, destination.dead + 1)
