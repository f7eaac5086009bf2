"""The findings about the list of databases, and those that need a comparison of several databases. No I/O."""

from collections import defaultdict
from collections.abc import Collection, Mapping

from relay.databases.directory import Directory
from relay.databases.fan_out import Duplicate, Missed
from relay.model.finding import Finding, finding
from relay.rules.diagnosis.replica_findings import LIST
from relay.text.counts import some_of

_EMPTY = "the databases.listed query returns no databases"


def of_list(directory: Directory) -> list[Finding]:
    """Returns a finding for each fault in the list of databases. Call `directory.refresh` first."""
    causes = [_EMPTY] if directory.lists_nothing else directory.faults
    return [finding("database_list_faulty", LIST, each, "fix the list or its query") for each in causes]


def of_unread(name: str, outcome: Missed | Duplicate) -> Finding:
    """Returns why a database was not read."""
    if isinstance(outcome, Duplicate):
        return finding("database_duplicate", name, outcome.sentence.cause, outcome.sentence.remedy)
    return unavailable(name, str(outcome.error))


def unavailable(name: str, why: str) -> Finding:
    """Returns the finding about a database that does not answer, or cannot be used."""
    remedy = "fix the database, or remove it from the configuration if it no longer exists"
    return finding("database_unavailable", name or "database", why, remedy)


def copies(sampled_jobs: Mapping[str, Collection[int]]) -> dict[str, Finding]:
    """Returns a finding for each database that has a job of another one. Nothing tells which is the original."""
    owners = defaultdict[int, list[str]](list)
    for name, jobs in sampled_jobs.items():
        for job in jobs:
            owners[job].append(name)
    remedy = (
        "remove the copy from the list or the configuration, or permanently delete its jobs, timers and endpoints with "
        "`relay disarm-copy DBNAME`"
    )
    found: dict[str, Finding] = {}
    # A database that is in several groups gets the finding of the largest group.
    for names in sorted({tuple(sorted(names)) for names in owners.values() if len(names) > 1}, key=len):
        cause = f"{some_of(names)} have the same jobs, so one is a copy, and receivers get its waiting jobs twice"
        found |= {name: finding("database_copy", name, cause, remedy) for name in names}
    return found
