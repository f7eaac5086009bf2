"""The report of an operation on many jobs: how many were changed, and why the others were not."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Literal

from relay.operator.bulk.summary import JobSummary
from relay.text.counts import pluralize

_DONE = {
    "redrive": "redriven",
    "discard": "discarded",
    "cancel": "cancelled",
    "retry": "retried",
    "erase": "erased",
}


@dataclass(slots=True)
class Report:
    """The number of jobs that were redriven, discarded, cancelled, retried or erased, or that would be.

    `changed` counts these jobs; `marked` of them are sent with `Relay-Redrive: true`. `refused` jobs may not be
    changed; `force` would allow `overtaken` of them. `left` jobs were locked or changed by another session. `reasons`
    explains `refused` and `left`, and what an erasure leaves. `past_expiry` of the redriven jobs are sent although they
    have expired. An erasure also deletes `timers`, and counts timers in `matched`, `refused` and `left`. Its `left`
    includes deleted jobs whose error responses are locked.
    """

    verb: Literal["redrive", "discard", "cancel", "retry", "erase"]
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

    @property
    def past_tense(self) -> str:
        """The operation's verb as a past participle, for use in a sentence."""
        return _DONE[self.verb]


def filter_jobs(
    report: Report, jobs: Sequence[JobSummary], fits: Callable[[JobSummary], bool], otherwise: str
) -> list[JobSummary]:
    """Returns the jobs that fit. Each other one is counted as refused, with a reason that ends in `otherwise`."""
    refused = [job for job in jobs if not fits(job)]
    report.refused += len(refused)
    report.reasons += [
        f"job {job.id} is {job.status}, and {otherwise}{suggest_command(report, job)}" for job in refused
    ]
    return [job for job in jobs if fits(job)]


def suggest_command(report: Report, job: JobSummary) -> str:
    """Returns the end of a refusal: the command that does for this job what `report.verb` was meant to, if any."""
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
    """Adds the reasons that apply to many jobs at once."""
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
