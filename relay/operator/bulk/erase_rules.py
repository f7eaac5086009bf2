"""Eligibility rules for erasing job content, and the messages that explain an incomplete erasure."""

from collections.abc import Sequence

from relay.operator.bulk.report import Report
from relay.operator.bulk.summary import JobSummary
from relay.text.counts import pluralize


def filter_erasable(report: Report, jobs: Sequence[JobSummary], *, discard: bool) -> list[JobSummary]:
    """Returns the jobs whose content may be erased, and counts the rest as refused in `report`.

    Undelivered jobs are eligible only if `discard` is true, in which case they are also discarded.
    """
    allowed = [job for job in jobs if job.status in {"done", "discarded"} or (discard and job.status != "running")]
    running = sum(job.status == "running" for job in jobs)
    undelivered = len(jobs) - len(allowed) - running
    report.refused += running + undelivered
    if running:
        report.reasons.append(f"{running} running: an in-flight request cannot be cancelled; try again later")
    if undelivered:
        report.reasons.append(f"{undelivered} not delivered: pass --discard to discard and erase them too")
    return allowed


def locked_responses_reason(deleted_jobs: int) -> str:
    """Returns a message saying that row locks prevented clearing the stored error responses of deleted jobs."""
    return (
        f"the error responses of {pluralize(deleted_jobs, 'deleted job')} were not cleared and may contain the erased "
        "data: another session has locked them in outbox.attempt; try again after its transaction ends"
    )
