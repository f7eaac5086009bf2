"""The jobs that outlast a destination's registration, and what `relay sync` advises the operator to do with them."""

import shlex
from collections.abc import Collection
from dataclasses import dataclass
from datetime import UTC, datetime

from relay.operator.status.snapshot import DestinationStatus, Status
from relay.text.counts import pluralize


@dataclass(frozen=True, slots=True)
class _Leftovers:
    """The unfinished jobs and dead letters of a destination. A count of `cap` means "or more"."""

    destination: str
    waiting: int
    running: int
    dead: int
    cap: int

    def _counts(self) -> str:
        counts = ((self.waiting, "waiting job"), (self.running, "running job"), (self.dead, "dead letter"))
        return ", ".join(pluralize(number, noun, cap=self.cap) for number, noun in counts if number)

    def _removals(self, options: str) -> list[str]:
        """Returns the commands that give these jobs up. `options` select the jobs."""
        advice = []
        if self.waiting:
            advice.append(f"`relay job cancel {options}` cancels the waiting jobs")
        if self.dead:
            advice.append(f"`relay dead discard {options}` discards the dead letters")
        return advice


@dataclass(frozen=True, slots=True)
class RemainingJobs(_Leftovers):
    """The unfinished jobs and dead letters of a retired destination."""

    @property
    def message(self) -> str:
        """A sentence with the counts of the remaining jobs, and the commands that remove them."""
        advice = []
        if self.waiting or self.running:
            advice.append("only replicas that still have it in their configuration deliver its jobs")
        advice += self._removals(f"--destination {self.destination}")
        return f"{self.destination} is retired and still has {self._counts()}: {'; '.join(advice)}"


@dataclass(frozen=True, slots=True)
class InheritedJobs(_Leftovers):
    """The jobs that a destination finds under its name, inserted `until` it was registered.

    They may have been meant for an earlier destination of that name.
    """

    until: datetime

    @property
    def message(self) -> str:
        """A sentence with the counts of the inherited jobs, and commands that select these jobs and no newer ones."""
        these = shlex.join(("--destination", self.destination, "--until", self.until.astimezone(UTC).isoformat()))
        advice = [f"`relay job list {these}` lists them", *self._removals(these)]
        return (
            f"{self.destination} inherits {self._counts()} from before this registration; inherited jobs use the "
            f"current URL: {'; '.join(advice)}"
        )


def count_remaining(status: Status, names: Collection[str]) -> list[RemainingJobs]:
    """Returns what remains of these destinations, without those that have nothing left."""
    found = [
        RemainingJobs(
            each.name,
            each.due + each.later + each.blocked,
            each.running,
            each.dead,
            _cap(each, status.cap),
        )
        for each in status.destinations
        if each.name in names
    ]
    return [each for each in found if each.waiting or each.running or each.dead]


def _cap(each: DestinationStatus, cap: int) -> int:
    """Returns a cap that no true number reaches."""
    is_capped = each.display_cap("due", "later", "running", "blocked", "dead") is not None
    return cap if is_capped else max(cap, each.unfinished + 1, each.dead + 1)
