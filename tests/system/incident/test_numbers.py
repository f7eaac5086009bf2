"""The counts that the relay shows match plain SQL queries, even if the data exceeds every counting limit."""

import asyncio

import pytest

from tests.support.incident import SMALL, fill
from tests.support.incident_scenario import incident
from tests.support.installation import Installation


@pytest.mark.long
async def test_reported_counts_are_correct_before_and_while_a_backlog_drains(installation: Installation) -> None:
    await asyncio.to_thread(fill, installation.dsn, SMALL)
    async with incident(installation, max_in_flight=4, patience_s=100) as scenario:
        await scenario.check_every_number()
        await scenario.check_searches()
        await scenario.relay("resume billing")
        await scenario.until(lambda outlook: outlook.get("ends_in_s"))
        await scenario.check_the_drain()
