"""Compares the declared captures with the database for `relay check`."""

from collections.abc import Sequence

from relay.captures.declared import find_unapplied
from relay.captures.unapplied import explain_unapplied
from relay.database.connection.pool import Database
from relay.model.captures import Declared
from relay.operator.check_result import CheckResult
from relay.operator.status.snapshot import Status


async def check_declared_captures(
    database: Database, declared: Sequence[Declared], status: Status
) -> list[CheckResult]:
    """Reports missing tables, different options and broken queries. Findings report the changes that are missed."""
    results, unchanged = [], {each.topic for each in declared}
    for step in await find_unapplied(database, declared):
        if step.obstacle and step.obstacle.kind == "missing_table":
            results.append(CheckResult("captures", "warning", explain_unapplied(step)))
        elif step.differences and step.before and step.before.topic == step.topic:
            results.append(CheckResult("captures", "fault", explain_unapplied(step)))
            unchanged.discard(step.topic)
    stuck = {each.subject: each for each in status.findings if each.code == "capture_stuck"}
    # A failure must not block the deployment that ends it: one that changes the query, or that starts the replicas,
    # without which an error stays recorded after its cause is fixed.
    if stuck and status.is_served:
        for name, _ in await database.fetch("query_failures", {}):
            if name in unchanged and (finding := stuck.get(name)):
                results.append(CheckResult("captures", "fault", finding.message, (finding,)))
    return results
