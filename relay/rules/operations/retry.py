"""Which jobs may be retried before their time."""

from collections.abc import Sequence

from relay.rules.operations.report import Report, fitting
from relay.rules.operations.summary import JobSummary


def waits_for_retry(job: JobSummary) -> bool:
    """Whether the job failed and is not due yet."""
    return job.retry_at is not None


def retryable(report: Report, jobs: Sequence[JobSummary]) -> list[JobSummary]:
    """Returns the jobs that wait for a retry, and counts the others as refused."""
    return fitting(report, jobs, waits_for_retry, "does not wait for a retry")
