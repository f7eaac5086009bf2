"""Which jobs may be cancelled."""

from collections.abc import Collection, Sequence

from relay.model.delivery import CANCELLABLE
from relay.operator.bulk.report import Report, filter_jobs
from relay.operator.bulk.summary import JobSummary


def filter_cancellable(
    report: Report, jobs: Sequence[JobSummary], *, backfilled: Collection[str | None] = ()
) -> list[JobSummary]:
    """Returns the jobs that are neither started nor finished, and counts the others as refused.

    Refuses the jobs of `backfilled` destinations too, since the backfill would copy them again.
    """
    if copied := sum(job.destination in backfilled for job in jobs):
        report.refused += copied
        jobs = [job for job in jobs if job.destination not in backfilled]
        reason = "a backfill would copy some of the jobs again; cancel them after the backfill finishes"
        report.reasons += [reason] if reason not in report.reasons else []
    return filter_jobs(report, jobs, lambda job: job.status in CANCELLABLE, "cannot be cancelled")
