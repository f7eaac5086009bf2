"""Dry runs of bulk operations: counts the selected jobs in groups, and predicts the report from those counts."""

from collections.abc import Callable, Sequence
from itertools import islice
from typing import Any, NamedTuple

from relay.database.connection.pool import Database
from relay.operator.bulk.id_set import IdSet
from relay.operator.bulk.report import Report, add_summary_reasons
from relay.operator.bulk.summary import JobSummary

#: Takes a report and jobs, returns the jobs that may be changed, and counts the rest as refused in the report.
EligibilityRule = Callable[[Report, Sequence[JobSummary]], list[JobSummary]]
_PLACEHOLDER_FIELDS: dict[str, Any] = {"topic": "", "attempts": 0, "finished_at": None, "error": None}


class JobGroup(NamedTuple):
    """Selected jobs that all eligibility rules treat alike: one representative `job`, and the group size `jobs`."""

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
    jobs = [
        row.into(JobSummary, id=row.ids[0], entity_key="" if row.is_ordered else None, **_PLACEHOLDER_FIELDS)
        for row in rows
    ]
    groups = [(job, row.ids) for job, row in zip(jobs, rows, strict=True) if is_eligible(job)]
    if limit is not None:
        eligible_ids = {job_id for _, ids in groups for job_id in ids}
        first_ids = set(islice((job_id for job_id in batch if job_id in eligible_ids), min(limit, len(eligible_ids))))
        groups = [(job, first_ids.intersection(ids)) for job, ids in groups]
    if record is not None:
        record.update(job_id for _, ids in groups for job_id in ids)
    return [JobGroup(job, len(ids)) for job, ids in groups if ids]


def predict_report(report: Report, groups: Sequence[JobGroup], rule: EligibilityRule) -> Report:
    """Fills in and returns a dry run's report by applying `rule` to each group's representative job."""
    is_redrive, refused = report.verb == "redrive", list[JobSummary]()
    for job, count in groups:
        report.matched += count
        if not rule(Report(report.verb, dry_run=True), [job]):
            refused += [job] * count
            continue
        report.changed += count
        report.marked += count * (is_redrive and job.marked)
        report.past_expiry += count * (is_redrive and job.past_expiry)
        if job.destination is not None:
            report.destinations[job.destination] = report.destinations.get(job.destination, 0) + count
    # Pass all refused jobs in one call, because the reason that the rule adds to the report may include their count.
    rule(report, refused)
    add_summary_reasons(report)
    return report
