"""The receiver fixture for the rollout tests."""

import asyncio
from collections.abc import AsyncIterator

import pytest
from aiohttp import web

from tests.support.receiver import Arrival, Receiver, accept


@pytest.fixture
async def receiver() -> AsyncIterator[Receiver]:
    """A receiver that responds after a short delay, so that requests are in flight when a replica is signaled."""

    async def work(arrival: Arrival) -> web.StreamResponse:
        await asyncio.sleep(0.05)
        return await accept(arrival)

    async with Receiver(work) as receiver:
        yield receiver
