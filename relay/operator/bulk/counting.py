"""Counts the jobs that a bulk change would select, and predicts its report without reading them one by one."""

from collections.abc import Callable, Sequence
from itertools import islice
from typing import Any, NamedTuple

from relay.database.connection.pool import Database
from relay.operator.bulk.id_set import IdSet
from relay.operator.bulk.report import Report, add_summary_reasons
from relay.operator.bulk.summary import JobSummary

#: Returns those of some jobs that may be changed, and counts the others in the report as refused.
EligibilityRule = Callable[[Report, Sequence[JobSummary]], list[JobSummary]]
_UNREAD: dict[str, Any] = {"topic": "", "attempts": 0, "finished_at": None, "error": None}


class JobGroup(NamedTuple):
    """A selected job, and the number of selected `jobs` that every rule treats like it."""

    job: JobSummary
    jobs: int


async def count_batch(
    database: Database,
    batch: list[int],
    is_eligible: Callable[[JobSummary], bool],
    *,
    limit: int | None,
    max_ages_s: object,
    record: IdSet | None = None,
) -> list[JobGroup]:
    """Counts the first `limit` eligible jobs in a batch of ids, and adds their ids to `record`."""
    rows = await database.fetch("count_selected", {"ids": batch, "max_ages_s": max_ages_s}) if batch else []
    jobs = [row.into(JobSummary, id=row.ids[0], entity_key="" if row.is_ordered else None, **_UNREAD) for row in rows]
    groups = [(job, row.ids) for job, row in zip(jobs, rows, strict=True) if is_eligible(job)]
    if limit is not None:
        fitting = {each for _, ids in groups for each in ids}
        first = set(islice((each for each in batch if each in fitting), min(limit, len(fitting))))
        groups = [(job, first.intersection(ids)) for job, ids in groups]
    if record is not None:
        record.update(each for _, ids in groups for each in ids)
    return [JobGroup(job, len(ids)) for job, ids in groups if ids]


def predict_report(report: Report, selected: Sequence[JobGroup], allowed: EligibilityRule) -> Report:
    """Completes the report of a dry run."""
    redrives, refused = report.verb == "redrive", list[JobSummary]()
    for job, jobs in selected:
        report.matched += jobs
        if not allowed(Report(report.verb, dry_run=True), [job]):
            refused += [job] * jobs
            continue
        report.changed += jobs
        report.marked += jobs * (redrives and job.marked)
        report.past_expiry += jobs * (redrives and job.past_expiry)
        if job.destination is not None:
            report.destinations[job.destination] = report.destinations.get(job.destination, 0) + jobs
    # The rule gets all refused jobs at once, since the reason that it adds to the report may state their number.
    allowed(report, refused)
    add_summary_reasons(report)
    return report
