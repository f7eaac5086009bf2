"""Ends the tasks that a coroutine has started, so that none outlives it."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Collection, Coroutine
from typing import Any, TypeVar

_T = TypeVar("_T")
_U = TypeVar("_U")

# How long the server may take to cancel a statement before its connection is closed.
_AGAIN_S = 0.5


async def cancel(tasks: Collection[asyncio.Future[Any]]) -> None:
    """Cancels the tasks until they have ended. If the caller is cancelled meanwhile, it still waits for that.

    After the first cancellation psycopg asks the server to cancel the statement, and waits up to 10 s. The second ends
    that wait and closes the connection.
    """
    interrupted = None
    while left := [task for task in tasks if task.cancel()]:
        try:
            await asyncio.wait(left, timeout=_AGAIN_S)
        except asyncio.CancelledError as error:
            interrupted = error
        for task in left:
            if task.done() and not task.cancelled():
                # psycopg may raise the server's error in place of the cancellation, and asyncio would log it.
                task.exception()
    if interrupted is not None:
        raise interrupted


async def race(work: Awaitable[_T], rival: Awaitable[_U]) -> tuple[asyncio.Future[_T], asyncio.Future[_U]]:
    """Runs both until one of them ends, and cancels the other. Returns both, which have ended."""
    both = asyncio.ensure_future(work), asyncio.ensure_future(rival)
    try:
        await asyncio.wait(both, return_when=asyncio.FIRST_COMPLETED)
    finally:
        await cancel(both)
    return both


async def run_until(stop: asyncio.Event, work: Awaitable[_T]) -> _T | None:
    """Returns the result of `work`, or cancels it and returns None as soon as `stop` is set."""
    ended, _ = await race(work, stop.wait())
    return None if ended.cancelled() else ended.result()


@contextlib.asynccontextmanager
async def background_task(work: Coroutine[Any, Any, object], name: str) -> AsyncIterator[None]:
    """Runs `work` in a task while the context is open."""
    task = asyncio.create_task(work, name=name)
    try:
        yield
    finally:
        await cancel([task])
