"""Compares the declared captures with the database for `relay check`."""

from collections.abc import Sequence

from relay.captures.declared import find_unapplied
from relay.captures.unapplied import explain_unapplied
from relay.database.connection.pool import Database
from relay.model.captures import Declared
from relay.operator.check_result import CheckResult


async def check_declared_captures(database: Database, declared: Sequence[Declared]) -> list[CheckResult]:
    """Reports missing tables and different options. Findings report the captures whose changes are being missed."""
    results = []
    for step in await find_unapplied(database, declared):
        if step.obstacle and step.obstacle.kind == "missing_table":
            results.append(CheckResult("captures", "warning", explain_unapplied(step)))
        elif step.differences and step.before and step.before.topic == step.topic:
            results.append(CheckResult("captures", "fault", explain_unapplied(step)))
    return results
