"""Divides work on thousands of destinations, which would stop the event loop and every delivery for too long."""

import asyncio
from collections.abc import AsyncIterator, Iterable
from typing import TypeVar

_T = TypeVar("_T")

# About a millisecond of work. A delivery takes some ten turns of the event loop, and waits for a slice in each.
_SIZE = 100


async def slices(items: Iterable[_T]) -> AsyncIterator[list[_T]]:
    """Yields the items that there are now, in slices. Other tasks run between two slices."""
    every = list(items)
    for start in range(0, len(every), _SIZE):
        if start:
            await asyncio.sleep(0)
        yield every[start : start + _SIZE]
