"""Eligibility rules for retrying jobs ahead of schedule."""

from collections.abc import Sequence

from relay.operator.bulk.report import Report, filter_jobs
from relay.operator.bulk.summary import JobSummary
from relay.text.counts import pluralize


def waits_for_retry(job: JobSummary) -> bool:
    """Whether the job's next request is scheduled for later, because the job or its endpoint has failed."""
    return job.retry_at is not None


def filter_retryable(report: Report, jobs: Sequence[JobSummary]) -> list[JobSummary]:
    """Returns the jobs that are waiting for a retry, and counts the rest as refused in `report`."""
    return filter_jobs(report, jobs, waits_for_retry, "is not waiting for a retry")


def report_locked_probe(report: Report, endpoint: str, jobs: int) -> None:
    """Reports an endpoint's jobs as skipped (`left`), because a row lock prevented rescheduling its next probe."""
    report.changed -= jobs
    report.left += jobs
    report.destinations[endpoint] -= jobs
    if not report.destinations[endpoint]:
        del report.destinations[endpoint]
    report.reasons.append(
        f"{pluralize(jobs, 'job')} due, but still waiting for the next probe of {endpoint}, which another session has "
        f"locked; try again, or run `relay endpoint retry {endpoint}`"
    )
