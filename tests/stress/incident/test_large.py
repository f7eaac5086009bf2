"""Every surface has the numbers of plain SQL with 3 million delivered and 300,000 waiting jobs."""

import asyncio

import pytest

from tests.support.incident import LARGE, fill
from tests.support.replica import Installation
from tests.system.incident.story import Incident, incident


async def drain(it: Incident) -> None:
    """Follows the drain until only the busy entities are left, and prints what an operator sees."""
    await it.check_every_number()
    await it.check_searches()
    await it.relay("resume billing")
    for stage in (
        lambda outlook: outlook.get("ends_in_s") and outlook["jobs"] < LARGE.waiting - LARGE.busy,
        lambda outlook: outlook.get("busy_entities") and outlook["jobs"] < LARGE.busy,
    ):
        await it.until(stage)
        await it.check_the_drain()
        print(await it.relay("status"))
    assert "5 busy entities" in (text := await it.relay("status"))
    assert "add replicas" not in text


@pytest.mark.timeout(1_800)
async def test_every_number_is_true_before_and_during_a_drain(installation: Installation) -> None:
    await asyncio.to_thread(fill, installation.dsn, LARGE)
    async with incident(installation, max_in_flight=64, patience_s=1_000) as it:
        await drain(it)
