"""Which jobs may be retried before their time."""

from collections.abc import Sequence

from relay.operator.bulk.report import Report, filter_jobs
from relay.operator.bulk.summary import JobSummary
from relay.text.counts import pluralize


def waits_for_retry(job: JobSummary) -> bool:
    """Whether the job's next request is planned for later, because it or its endpoint has failed."""
    return job.retry_at is not None


def filter_retryable(report: Report, jobs: Sequence[JobSummary]) -> list[JobSummary]:
    """Returns the jobs that wait for a retry, and counts the others as refused."""
    return filter_jobs(report, jobs, waits_for_retry, "is not waiting for a retry")


def report_locked_probe(report: Report, endpoint: str, jobs: int) -> None:
    """Counts retried jobs as left instead, since their endpoint keeps its planned probe."""
    report.changed -= jobs
    report.left += jobs
    report.destinations[endpoint] -= jobs
    if not report.destinations[endpoint]:
        del report.destinations[endpoint]
    report.reasons.append(
        f"{pluralize(jobs, 'job')} due, but still waiting for the next probe of {endpoint}, which another session has "
        f"locked; try again, or run `relay endpoint retry {endpoint}`"
    )
