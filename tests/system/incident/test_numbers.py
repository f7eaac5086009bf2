"""The counts that the relay shows match plain SQL queries, even if the data exceeds every counting limit."""

import asyncio

import pytest

from tests.support.incident import SMALL, fill
from tests.support.incident_scenario import incident
from tests.support.installation import Installation


@pytest.mark.long
async def test_reported_counts_are_correct_before_and_while_a_backlog_drains(installation: Installation) -> None:
    await asyncio.to_thread(fill, installation.dsn, SMALL)
    async with incident(installation, max_in_flight=4, patience_s=100) as it:
        await it.check_every_number()
        await it.check_searches()
        await it.relay("resume billing")
        await it.until(lambda outlook: outlook.get("ends_in_s"))
        await it.check_the_drain()
