"""Divides long work, such as that on thousands of destinations, which would stop the event loop and every delivery."""

import asyncio
from collections.abc import AsyncIterator, Generator, Iterable
from typing import TypeVar, cast

_T = TypeVar("_T")

# About a millisecond of work. A delivery takes some ten iterations of the event loop, and waits for a slice in each.
_SIZE = 100


async def iter_batches(items: Iterable[_T]) -> AsyncIterator[list[_T]]:
    """Yields the items that there are now, in slices. Other tasks run between two slices."""
    every = list(items)
    for start in range(0, len(every), _SIZE):
        if start:
            await asyncio.sleep(0)
        yield every[start : start + _SIZE]


def run_blocking(work: Generator[None, None, _T]) -> _T:
    """Returns what the generator returns, for work that is known to be short."""
    while True:
        try:
            next(work)
        except StopIteration as end:
            return cast("_T", end.value)


async def run_cooperatively(work: Generator[None, None, _T]) -> _T:
    """Returns what the generator returns. Other tasks run whenever it yields."""
    while True:
        try:
            next(work)
        except StopIteration as end:
            return cast("_T", end.value)
        await asyncio.sleep(0)
