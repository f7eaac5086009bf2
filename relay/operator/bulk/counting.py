"""Counts the jobs that a bulk change would select, and predicts its report without reading them one by one."""

from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

from relay.database.connection.pool import Database
from relay.database.statements import Parameters
from relay.model.delivery import LARGEST_ID
from relay.operator.operations.report import Report, explain
from relay.operator.operations.summary import JobSummary
from relay.operator.progress import Progress, estimated_jobs

#: Returns those of some jobs that may be changed, and counts the others in the report as refused.
Rule = Callable[[Report, Sequence[JobSummary]], list[JobSummary]]
#: The `kind` of count_selected.sql that reads the whole table.
ANY = "any"
# How many jobs of the whole table one statement counts, which keeps it short.
_WIDTH = 100_000
_UNREAD: dict[str, Any] = {"topic": "", "attempts": 0, "finished_at": None, "error": None}


class Alike(NamedTuple):
    """A selected job, and the number of selected `jobs` that every rule treats like it."""

    job: JobSummary
    jobs: int


async def count_selected(database: Database, filters: Parameters, progress: Progress) -> list[Alike]:
    """Returns the rows of count_selected.sql."""
    if filters["kind"] != ANY:
        return await _count(database, {**filters, "after_id": None, "up_to": None})
    found, left, total = list[Alike](), filters["limit"], await estimated_jobs(database)
    after_id, examined = 0, 0
    while after_id < LARGEST_ID and left != 0:
        progress("jobs examined", examined, total)
        ends = await database.fetch("id_after", {"after_id": after_id, "width": _WIDTH})
        up_to = ends[0].id if ends else LARGEST_ID
        some = await _count(database, {**filters, "after_id": after_id, "up_to": up_to, "limit": left})
        found += some
        left = left - sum(each.jobs for each in some) if isinstance(left, int) else None
        after_id, examined = up_to, examined + _WIDTH
    return found


async def _count(database: Database, filters: Parameters) -> list[Alike]:
    _, rows = await database.transact(("backlog_settings", {"timeout": None}), ("count_selected", filters))
    return [Alike(row.into(JobSummary, entity_key="" if row.is_ordered else None, **_UNREAD), row.jobs) for row in rows]


def foreseen(report: Report, selected: Sequence[Alike], allowed: Rule) -> Report:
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
    explain(report)
    return report
