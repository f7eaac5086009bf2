"""Connects to the first of several hosts or addresses that answers.

The driver gives each of them the whole time limit in turn. A silent first one would use up that of the caller.
"""

import asyncio
import math
import traceback
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any, TypeVar

import psycopg
from psycopg.conninfo import conninfo_attempts_async, conninfo_to_dict, make_conninfo

from relay.tasks import cancel

C = TypeVar("C", bound=psycopg.AsyncConnection[Any] | psycopg.Connection[Any])


async def connect_to_any(connect: Callable[[str], Awaitable[C]], dsn: str, *, timeout_s: float) -> C:
    """Returns a connection to one of the addresses of `dsn`. Raises psycopg.OperationalError with every failure."""
    addresses = await conninfo_attempts_async(conninfo_to_dict(dsn))
    if len(addresses) == 1:
        return await connect(make_conninfo("", **addresses[0]))
    opened = await first_opened([partial(connect, make_conninfo("", **each)) for each in addresses], timeout_s)
    if not isinstance(opened, list):
        return opened
    lines = (
        f"{each.get('hostaddr') or each.get('host')}:{each.get('port') or 'default port'}: {error}"
        for each, error in zip(addresses, opened, strict=True)
    )
    raise type(opened[-1])("; ".join(lines))


async def first_opened(
    tries: Sequence[Callable[[], Awaitable[C]]], timeout_s: float
) -> C | list[psycopg.OperationalError]:
    """Returns the first connection that opens, or the error of each try.

    The next try begins when one fails, or when the last one has had its share of `timeout_s`. The earlier ones go on,
    so a server that is only slow still has the whole time.
    """
    left, begun, first = list(tries), list[asyncio.Task[C]](), None
    share_s = timeout_s / len(tries) if timeout_s < math.inf else None
    try:
        while first is None and (left or not all(each.done() for each in begun)):
            if left:
                begun.append(asyncio.create_task(_try(left.pop(0))))
            running = [each for each in begun if not each.done()]
            await asyncio.wait(running, timeout=share_s if left else None, return_when=asyncio.FIRST_COMPLETED)
            first = next(filter(_has_opened, begun), None)
        await cancel(begun)
    except BaseException:
        first = None
        await cancel(begun)
        raise
    finally:
        for each in begun:
            if each is not first and _has_opened(each):
                each.result().pgconn.finish()
    return [_failure(each) for each in begun] if first is None else first.result()


async def _try(connect: Callable[[], Awaitable[C]]) -> C:
    try:
        return await connect()
    except BaseException as error:
        # psycopg's frames hold the socket of an unanswered attempt, in a cycle that may be collected late.
        traceback.clear_frames(error.__traceback__)
        raise


def _has_opened(attempt: asyncio.Task[Any]) -> bool:
    return attempt.done() and not attempt.cancelled() and attempt.exception() is None


def _failure(attempt: asyncio.Task[Any]) -> psycopg.OperationalError:
    """Returns why a try has failed. Raises an error that is not about its server."""
    error = attempt.exception()
    if isinstance(error, psycopg.OperationalError):
        return error
    raise error or asyncio.CancelledError
