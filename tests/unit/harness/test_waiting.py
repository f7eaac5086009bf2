"""The `eventually` helpers return the first truthy result, or time out with a description of the condition."""

import asyncio

import pytest

from tests.support.waiting import eventually, eventually_sync


async def test_eventually_returns_the_first_truthy_result():
    assert await eventually(iter([0, [], "here"]).__next__, every_s=0) == "here"
    assert await eventually(lambda: asyncio.sleep(0, "awaited")) == "awaited"
    assert eventually_sync(iter([None, 7]).__next__, every_s=0) == 7


async def test_timeout_error_describes_the_awaited_condition():
    with pytest.raises(TimeoutError, match=r"waited 0\.01 s for the bus"):
        await eventually(asyncio.Event().wait, "the bus", within_s=0.01)
    with pytest.raises(TimeoutError, match=r"waited 0\.01 s for the bus"):
        eventually_sync(lambda: False, "the bus", within_s=0.01)
