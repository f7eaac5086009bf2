"""A chaos run that hangs ends, and says where."""

import asyncio
import re

import pytest

from tests.stress.chaos.watchdog import watchdog


async def wait_for_ever():
    await asyncio.Event().wait()


async def test_a_run_that_hangs_is_ended_with_the_chain_of_its_awaits(capsys):
    with pytest.raises(TimeoutError):
        async with watchdog(0):
            await wait_for_ever()
    assert re.search(r"test_watchdog\.py:\d+ wait_for_ever > locks\.py:\d+ wait", capsys.readouterr().err)
