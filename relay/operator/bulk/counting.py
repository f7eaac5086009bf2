"""Dry runs of bulk operations: counts the selected jobs in groups, and predicts the report from those counts."""

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from typing import Any, NamedTuple

from relay.database.connection.pool import Database
from relay.operator.bulk.report import Report, Verb, add_summary_reasons
from relay.operator.bulk.summary import JobSummary

#: Takes a report and jobs, returns the jobs that may be changed, and counts the rest as refused in the report.
EligibilityRule = Callable[[Report, Sequence[JobSummary]], list[JobSummary]]
_PLACEHOLDER_FIELDS: dict[str, Any] = {"topic": "", "attempts": 0, "finished_at": None, "error": None}


class JobGroup(NamedTuple):
    """Selected jobs that all eligibility rules treat alike: one representative `job`, and the group size `jobs`."""

    job: JobSummary
    jobs: int


async def load_groups(database: Database, ids: list[int], max_ages_s: object) -> dict[int, JobSummary]:
    """Maps each of the jobs that still exists to the representative of its group, in the order of `ids`."""
    rows = await database.fetch("count_selected", {"ids": ids, "max_ages_s": max_ages_s}) if ids else []
    found: dict[int, JobSummary] = {}
    for row in rows:
        job = row.into(JobSummary, id=row.ids[0], entity_key="" if row.is_ordered else None, **_PLACEHOLDER_FIELDS)
        found |= dict.fromkeys(row.ids, job)
    return {job_id: found[job_id] for job_id in ids if job_id in found}


def group_jobs(representatives: Iterable[JobSummary]) -> list[JobGroup]:
    """Counts the jobs of each group, given one representative per job."""
    jobs = list(representatives)
    by_id = {job.id: job for job in jobs}
    return [JobGroup(by_id[job_id], count) for job_id, count in Counter(job.id for job in jobs).items()]


def allowed_ids(verb: Verb, rule: EligibilityRule, jobs: Iterable[JobSummary]) -> set[int]:
    """Returns the ids of the jobs that `rule` allows."""
    distinct = list({job.id: job for job in jobs}.values())
    return {job.id for job in rule(Report(verb, dry_run=True), distinct)}


class Limit:
    """The rest of a selection's limit. Rejected jobs do not use it, or repeating the operation would not get past them.

    `allowed` returns the ids of the jobs that count toward the limit. By default, all jobs count.
    """

    def __init__(self, jobs: int | None, allowed: Callable[[Sequence[JobSummary]], set[int]] | None = None) -> None:
        self._remaining = jobs
        self._allowed = allowed or (lambda jobs: {job.id for job in jobs})

    @property
    def is_reached(self) -> bool:
        """Whether no more jobs may be selected."""
        return self._remaining == 0

    def take(self, jobs: Sequence[JobSummary]) -> int:
        """Returns how many of the first `jobs` fit within the limit, and subtracts them from it."""
        if self._remaining is None:
            return len(jobs)
        allowed = self._allowed(jobs)
        for index, job in enumerate(jobs):
            if self._remaining == 0:
                return index
            self._remaining -= job.id in allowed
        return len(jobs)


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
