"""Which jobs may be redriven or discarded, and the report of what was done.

| job                                        | redrive                             | discard |
|--------------------------------------------|-------------------------------------|---------|
| dead, no entity key                        | yes                                 | yes     |
| dead, blocks its lane                      | yes: no later job has passed it     | yes     |
| dead, does not block its lane              | with `force`, marked                | yes     |
| delivered, selected by id, no entity key   | yes, marked                         | no      |
| delivered, selected by id, with entity key | with `force`, marked                | no      |
| discarded by a rule, no entity key         | yes                                 | no      |
| discarded by a rule, with entity key       | with `force`, marked                | no      |
| any other                                  | no                                  | no      |

A marked job is sent with `Relay-Redrive: true`. The statements (redrive.sql, discard.sql) check the job again once they
have locked its row.
"""

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Literal

from relay.model.delivery import JobStatus
from relay.model.discard import DiscardReason
from relay.model.endpoint import EndpointLabel
from relay.text.counts import counted

_DONE = {
    "redrive": "redriven",
    "discard": "discarded",
    "cancel": "cancelled",
    "retry": "retried",
    "erase": "erased",
}
# The reasons of discarded jobs that no destination could get.
_NOWHERE = {
    "no subscriber": "had no subscriber, so it has no destination; the application has to insert it again",
    "endpoint deleted": "cannot be sent, since its endpoint was deleted",
}
# The statuses in which many jobs can be cancelled at once.
CANCELLABLE = ["pending", "blocked", "unrouted"]


@dataclass(frozen=True, slots=True)
class JobSummary:
    """A job in a list. `error` is that of its last failed attempt.

    `holds_lane` is false for a finished job, and for a dead one that does not block its lane. `behind` counts the jobs
    that wait behind it in its lane, up to a cap; None without `holds_lane`. `retry_at` is the time of its next attempt,
    None unless it waits for a retry. `discard_reason` is the rule that has discarded it. A job is `past_expiry` after
    its `expires_at`, or when it is older than the `max_age_s` of its destination. `endpoint` is None unless its
    destination is an endpoint that still exists.
    """

    id: int
    destination: str | None
    topic: str
    entity_key: str | None
    status: JobStatus
    holds_lane: bool
    redrive: bool
    attempts: int
    finished_at: datetime | None
    error: str | None
    behind: int | None = None
    retry_at: datetime | None = None
    discard_reason: DiscardReason | None = None
    past_expiry: bool = False
    tenant: str | None = None
    endpoint: EndpointLabel | None = None

    @property
    def overtaken(self) -> bool:
        """Whether later jobs of its entity may already have been delivered."""
        return self.entity_key is not None and not self.holds_lane

    @property
    def marked(self) -> bool:
        """Whether a redrive sends it with `Relay-Redrive: true`."""
        return self.redrive or self.status == "done" or self.overtaken


@dataclass(slots=True)
class Report:
    """The number of jobs that were redriven, discarded, cancelled, retried or erased, or that would be.

    `changed` jobs were; `marked` of them are sent with `Relay-Redrive: true`. `refused` jobs may not be changed;
    `force` would allow `overtaken` of them. `left` jobs were locked or changed by another session. `reasons` explains
    `refused` and `left`, and what an erasure leaves. `past_expiry` of the redriven jobs are sent although they have
    expired.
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

    @property
    def done(self) -> str:
        """What happened to the jobs, for a sentence."""
        return _DONE[self.verb]


def accepted(
    report: Report, jobs: Sequence[JobSummary], *, force: bool = False, delivered: bool = False
) -> list[JobSummary]:
    """Returns the jobs that `report.verb` may change, and counts the others as refused.

    `delivered` allows a redrive of delivered jobs. One that a rule has discarded can always be redriven.
    """
    redrives = report.verb == "redrive"
    statuses, wanted = (
        ({"dead", "done"}, "neither dead nor delivered") if redrives and delivered else ({"dead"}, "not dead")
    )

    def fits(job: JobSummary) -> bool:
        return job.status in statuses or (redrives and job.discard_reason not in {None, *_NOWHERE})

    def refusal(job: JobSummary) -> str:
        nowhere = _NOWHERE.get(job.discard_reason or "") if redrives else None
        return f"job {job.id} {nowhere or f'is {job.status}, {wanted}'}"

    report.reasons += [refusal(job) for job in jobs if not fits(job)]
    known = [job for job in jobs if fits(job)]
    allowed = [job for job in known if force or not redrives or not job.overtaken]
    report.overtaken += len(known) - len(allowed)
    report.refused += len(jobs) - len(allowed)
    return allowed


def waits_for_retry(job: JobSummary) -> bool:
    """Whether the job failed and is not due yet."""
    return job.retry_at is not None


def retryable(report: Report, jobs: Sequence[JobSummary]) -> list[JobSummary]:
    """Returns the jobs that wait for a retry, and counts the others as refused."""
    return _accept(report, jobs, waits_for_retry, "does not wait for a retry")


def cancellable(
    report: Report, jobs: Sequence[JobSummary], *, backfilled: Collection[str | None] = ()
) -> list[JobSummary]:
    """Returns the jobs that are neither started nor finished, and counts the others as refused.

    Refuses the jobs of `backfilled` destinations too, since the backfill would copy them again.
    """
    if copied := sum(job.destination in backfilled for job in jobs):
        report.refused += copied
        jobs = [job for job in jobs if job.destination not in backfilled]
        reason = "a backfill would copy some of the jobs again; cancel them when it has ended"
        report.reasons += [reason] if reason not in report.reasons else []
    return _accept(report, jobs, lambda job: job.status in CANCELLABLE, "cannot be cancelled")


def _accept(
    report: Report, jobs: Sequence[JobSummary], fits: Callable[[JobSummary], bool], otherwise: str
) -> list[JobSummary]:
    refused = [job for job in jobs if not fits(job)]
    report.refused += len(refused)
    report.reasons += [f"job {job.id} is {job.status}, and {otherwise}" for job in refused]
    return [job for job in jobs if fits(job)]


def erasable(report: Report, jobs: Sequence[JobSummary], *, discard: bool) -> list[JobSummary]:
    """Returns the jobs whose content may be erased, and counts the others as refused.

    `discard` allows it for undelivered jobs, which are discarded as well.
    """
    allowed = [job for job in jobs if job.status in {"done", "discarded"} or (discard and job.status != "running")]
    running = sum(job.status == "running" for job in jobs)
    undelivered = len(jobs) - len(allowed) - running
    report.refused += running + undelivered
    if running:
        report.reasons.append(f"{running} running: a request in flight cannot be recalled; try again later")
    if undelivered:
        report.reasons.append(f"{undelivered} not delivered: --discard discards and erases them too")
    return allowed


def explain(report: Report) -> None:
    """Adds the reasons that apply to many jobs at once."""
    if report.overtaken:
        whose, them = ("its entity", "it") if report.overtaken == 1 else ("their entities", "them")
        report.reasons.append(
            f"{counted(report.overtaken, 'job')} refused: later jobs of {whose} may already have been delivered. "
            f"--force sends {them} anyway, with Relay-Redrive: true."
        )
    if report.left:
        report.reasons.append(f"{counted(report.left, 'job')} skipped: locked or changed by another session; try again")
