"""Which jobs may be redriven or discarded.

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

from collections.abc import Sequence

from relay.operator.bulk.report import Report, suggest_command
from relay.operator.bulk.summary import JobSummary

# The reasons of discarded jobs that no destination could get.
_NOWHERE = {
    "no subscriber": "had no subscriber, so it has no destination; the application has to insert it again",
    "endpoint deleted": "cannot be sent, because its endpoint was deleted",
}


def filter_eligible(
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
        return f"job {job.id} {nowhere or f'is {job.status}, {wanted}{suggest_command(report, job)}'}"

    report.reasons += [refusal(job) for job in jobs if not fits(job)]
    known = [job for job in jobs if fits(job)]
    allowed = [job for job in known if force or not redrives or not job.overtaken]
    report.overtaken += len(known) - len(allowed)
    report.refused += len(jobs) - len(allowed)
    return allowed
