"""The report of a bulk operation: how many jobs were changed, and why the rest were not."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Literal

from relay.operator.bulk.summary import JobSummary
from relay.text.counts import pluralize

Verb = Literal["redrive", "discard", "cancel", "retry", "erase"]
_PAST_PARTICIPLES = {
    "redrive": "redriven",
    "discard": "discarded",
    "cancel": "cancelled",
    "retry": "retried",
    "erase": "erased",
}


@dataclass(slots=True)
class Report:
    """The result of a bulk redrive, discard, cancel, retry or erase, or the predicted result of a dry run.

    `changed` is the number of changed jobs. Among them, `marked` counts jobs that are sent with `Relay-Redrive: true`,
    and `past_expiry` counts redriven jobs that are sent although they have expired. `refused` counts ineligible jobs,
    and `overtaken` counts the refused jobs that `force` would allow. `left` counts jobs that were skipped because
    another session locked or changed them. `reasons` explains `refused` and `left`, and lists the data that an erasure
    keeps.

    `later_jobs` counts the jobs that must follow the selected delivered jobs. `with_later` adds them to `changed`.

    For an erasure, `timers` is the number of deleted timers, and `matched`, `refused` and `left` include timers. `left`
    also includes deleted jobs whose error responses are locked.
    """

    verb: Verb
    dry_run: bool
    matched: int = 0
    changed: int = 0
    marked: int = 0
    refused: int = 0
    overtaken: int = 0
    left: int = 0
    destinations: dict[str, int] = field(default_factory=dict)
    reasons: list[str] = field(default_factory=list)
    past_expiry: int = 0
    timers: int = 0
    later_jobs: int = 0

    @property
    def allowed(self) -> int:
        """The number of jobs that counted toward the selection's limit."""
        return self.matched - self.refused

    @property
    def past_tense(self) -> str:
        """The operation's verb as a past participle, such as "redriven"."""
        return _PAST_PARTICIPLES[self.verb]


def filter_jobs(
    report: Report, jobs: Sequence[JobSummary], is_eligible: Callable[[JobSummary], bool], explanation: str
) -> list[JobSummary]:
    """Returns the eligible jobs. Counts every other job as refused, with a message that includes `explanation`."""
    refused = [job for job in jobs if not is_eligible(job)]
    report.refused += len(refused)
    report.reasons += [
        f"job {job.id} is {job.status}, and {explanation}{suggest_command(report, job)}" for job in refused
    ]
    return [job for job in jobs if is_eligible(job)]


def suggest_command(report: Report, job: JobSummary) -> str:
    """Returns a suffix for a rejection message that suggests the right command for this job's status, or ""."""
    if report.verb in {"retry", "redrive"}:
        if job.status in {"dead", "done"}:
            return f"; `relay dead redrive {job.id}` sends it again"
        if job.retry_at is not None:
            return f"; `relay job retry {job.id}` makes it due now"
        if report.verb == "redrive" and job.status in {"pending", "blocked"}:
            return f"; `relay job show {job.id}` explains why it is waiting"
    elif report.verb == "cancel" and job.status == "dead":
        return f"; `relay dead discard {job.id}` discards it"
    elif report.verb == "discard" and job.status in {"pending", "blocked", "unrouted"}:
        return f"; `relay job cancel {job.id}` cancels it"
    return ""


def add_summary_reasons(report: Report) -> None:
    """Adds a message to `report.reasons` for the jobs refused to preserve ordering, and one for the skipped jobs."""
    if report.overtaken:
        whose, them = ("its entity", "it") if report.overtaken == 1 else ("their entities", "them")
        report.reasons.append(
            f"{pluralize(report.overtaken, 'job')} refused: later jobs of {whose} may already have been delivered. "
            f"--force sends {them} anyway, with Relay-Redrive: true."
        )
    if report.left:
        report.reasons.append(
            f"{pluralize(report.left, 'job')} skipped: locked or changed by another session; try again"
        )
