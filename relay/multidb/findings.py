"""Builds findings (diagnosed problems) about the database list, and findings that compare databases. No I/O."""

from collections import defaultdict
from collections.abc import Collection, Mapping

from relay.model.finding import Finding, make_finding
from relay.multidb.directory import Directory
from relay.multidb.fan_out import Duplicate, Failed
from relay.rules.diagnosis.replica_findings import LIST_SUBJECT
from relay.text.counts import join_names

_EMPTY = "the databases.listed query returns no databases"


def list_findings(directory: Directory) -> list[Finding]:
    """Returns a finding for each error in the list of databases. Call `directory.refresh` first."""
    causes = [_EMPTY] if directory.is_list_empty else directory.faults
    return [make_finding("database_list_faulty", LIST_SUBJECT, cause, "fix the list or its query") for cause in causes]


def unreadable_finding(name: str, outcome: Failed | Duplicate) -> Finding:
    """Returns the finding for a database that could not be read, or was skipped as a duplicate."""
    if isinstance(outcome, Duplicate):
        return make_finding("database_duplicate", name, outcome.message.cause, outcome.message.remedy)
    return unavailable_finding(name, str(outcome.error))


def unavailable_finding(name: str, why: str) -> Finding:
    """Returns the finding for a database that is unreachable or unusable."""
    remedy = "fix the database, or remove it from the configuration if it no longer exists"
    return make_finding("database_unavailable", name or "database", why, remedy)


def copy_findings(sampled_jobs: Mapping[str, Collection[int]]) -> dict[str, Finding]:
    """Reports each database that contains the same job as another, which means that one is a copy of the other."""
    owners = defaultdict[int, list[str]](list)
    for name, jobs in sampled_jobs.items():
        for job in jobs:
            owners[job].append(name)
    remedy = (
        "remove the copy from the list or the configuration, or permanently delete its jobs, timers and endpoints with "
        "`relay disarm-copy DBNAME`"
    )
    findings: dict[str, Finding] = {}
    # Larger groups come last, so a database in several groups of copies is reported with the largest group.
    for names in sorted({tuple(sorted(names)) for names in owners.values() if len(names) > 1}, key=len):
        cause = f"{join_names(names)} have the same jobs, so one is a copy, and receivers get its waiting jobs twice"
        findings |= {name: make_finding("database_copy", name, cause, remedy) for name in names}
    return findings
