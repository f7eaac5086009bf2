"""Connects to the first of several hosts or addresses that answers.

The driver looks up all names first, and then gives each address the whole time limit in turn. One look-up that hangs,
or a silent first address, would use up the time of the caller.
"""

import asyncio
import math
import random
import traceback
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any, TypeVar

import psycopg
from psycopg._conninfo_utils import get_param, is_ip_address, split_attempts
from psycopg.abc import ConnDict
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from relay.database.connection.dns import resolve_host
from relay.database.connection.system_roots import with_system_roots
from relay.tasks import cancel

C = TypeVar("C", bound=psycopg.AsyncConnection[Any] | psycopg.Connection[Any])


async def connect_to_any(connect: Callable[[str], Awaitable[C]], dsn: str, *, timeout_s: float) -> C:
    """Returns a connection to one of the addresses of `dsn`. Raises psycopg.OperationalError with every failure."""
    hosts = _hosts(conninfo_to_dict(with_system_roots(dsn)))
    share_s = timeout_s / len(hosts)

    async def to_address(address: ConnDict) -> C:
        return await connect(make_conninfo("", **address))

    async def to_host(host: ConnDict) -> C:
        # The next attempt, which another host may answer, begins only when this look-up has ended.
        addresses = await _addresses(host, timeout_s if len(hosts) > 1 else None)
        return await _first_of(addresses, to_address, share_s)

    return await _first_of(hosts, to_host, timeout_s)


def _hosts(parameters: ConnDict) -> list[ConnDict]:
    """Returns the parameters for each host, in the order in which libpq tries them."""
    hosts = _balanced(split_attempts(parameters), parameters)
    if get_param(parameters, "target_session_attrs") != "prefer-standby":
        return hosts
    return [{**each, "target_session_attrs": wanted} for wanted in ("standby", "any") for each in hosts]


async def _addresses(host: ConnDict, timeout_s: float | None) -> list[ConnDict]:
    """Returns the parameters for each address of a host."""
    name = get_param(host, "host")
    # A socket's folder begins with a slash, or on Windows with a drive.
    if not name or name.startswith("/") or name[1:2] == ":" or is_ip_address(name) or get_param(host, "hostaddr"):
        return [host]
    try:
        async with asyncio.timeout(timeout_s):
            found = await resolve_host(name)
    except OSError as error:
        why = str(error) or "no response from the DNS server"
        raise psycopg.OperationalError(f"failed to resolve host {name!r}: {why}") from None
    return _balanced([{**host, "hostaddr": each} for each in found], host)


def _balanced(servers: list[ConnDict], parameters: ConnDict) -> list[ConnDict]:
    return random.sample(servers, len(servers)) if get_param(parameters, "load_balance_hosts") == "random" else servers


async def _first_of(servers: list[ConnDict], connect: Callable[[ConnDict], Awaitable[C]], timeout_s: float) -> C:
    if len(servers) == 1:
        return await connect(servers[0])
    opened = await race_connections([partial(connect, each) for each in servers], timeout_s)
    if not isinstance(opened, list):
        return opened
    lines = (
        f"{each.get('hostaddr') or each.get('host')}:{each.get('port') or 'default port'}: {error}"
        for each, error in zip(servers, opened, strict=True)
    )
    raise type(opened[-1])("; ".join(lines))


async def race_connections(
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
