"""Checks the captured tables."""

from relay.database.connection.pool import Database
from relay.operator.capture.listing import list_captures
from relay.operator.check.verdict import Verdict
from relay.text.counts import counted

_SUBJECT = "captures"


async def check_captures(database: Database) -> list[Verdict]:
    """Says nothing about a database without captures."""
    listed = await list_captures(database)
    found = [Verdict(_SUBJECT, each.level, each.sentence) for capture in listed.captures for each in capture.problems]
    if sentence := listed.about_faulty_jobs:
        # A fault would stop every deployment for one bad row.
        found.append(Verdict(_SUBJECT, "warning", sentence))
    if listed.captures and not found:
        tables = counted(len(listed.captures), "table")
        found.append(
            Verdict(_SUBJECT, "ok", f"{tables}: triggers fire, columns exist, and each topic has a subscriber")
        )
    return found
