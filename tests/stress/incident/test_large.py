"""Reported job counts match plain SQL queries, with 3 million delivered and 300,000 waiting jobs."""

import asyncio
import json
from collections.abc import Callable
from datetime import datetime, timedelta

import pytest

from tests.support.incident import LARGE, fill
from tests.support.incident_scenario import Incident, billing_status, incident
from tests.support.installation import Installation

Report = Callable[[object], None]

_END = "SELECT max(finished_at) FROM outbox.job WHERE destination = 'billing'"


async def show(scenario: Incident, report: Report) -> datetime:
    """Reports the `relay status` output next to the true values, and returns the predicted end of the drain."""
    text, status = await scenario.relay("status"), json.loads(await scenario.relay("status --json"))
    at, outlook = datetime.fromisoformat(status["counted_at"]), billing_status(status)["outlook"]
    jobs, late_s = await scenario.then(at)
    end = at + timedelta(seconds=outlook["ends_in_s"])
    report(f"{text}\n\n{outlook}\nplain SQL at {at:%X}: {jobs} jobs, {late_s:.0f} s late; expected end {end:%X}\n")
    return end


async def drain(scenario: Incident, report: Report) -> None:
    """Resumes the destination, and checks the reported numbers until its backlog is drained."""
    await scenario.check_every_number()
    await scenario.check_searches()
    await scenario.relay("resume billing")
    expected = []
    for stage in (
        lambda outlook: outlook.get("ends_in_s") and outlook["jobs"] < LARGE.waiting - LARGE.busy,
        lambda outlook: outlook.get("busy_entities") and outlook["jobs"] < LARGE.busy,
    ):
        await scenario.until(stage)
        await scenario.check_the_drain()
        expected.append(await show(scenario, report))
    assert "5 busy entities" in (text := await scenario.relay("status"))
    assert "add replicas" not in text
    await scenario.until_drained()
    [(end,)] = await (await scenario.connection.execute(_END)).fetchall()
    report(f"ended {end:%X}; expected {', '.join(f'{each:%X}' for each in expected)}")


@pytest.mark.long
@pytest.mark.timeout(3_600)
async def test_reported_numbers_match_sql_before_and_during_a_backlog_drain(
    installation: Installation, report: Report
) -> None:
    await asyncio.to_thread(fill, installation.dsn, LARGE)
    async with incident(installation, max_in_flight=64, patience_s=1_800) as scenario:
        await drain(scenario, report)
