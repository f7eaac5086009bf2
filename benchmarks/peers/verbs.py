"""The commands that every side of the benchmark understands: prepare DSN | put DSN | run DSN URL SLOTS | retain DSN."""

import asyncio
import json
import sys
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager

#: The payload, a JSON text, and the entity key, None for a job without order.
Job = tuple[str, str | None]
#: Inserts jobs in one transaction, and returns when they are committed. It uses the side's call for one job if it can.
Put = Callable[[Sequence[Job]], Awaitable[None]]


async def run_command(
    *,
    prepare: Callable[[str], Awaitable[object]],
    producer: Callable[[str], AbstractAsyncContextManager[Put]],
    run: Callable[[str, str, int], Awaitable[None]],
    retain: Callable[[str], Awaitable[None]] | None = None,
) -> None:
    """Runs the command line's command. `run` delivers until SIGTERM. `retain` deletes what deliveries left behind."""
    verb, dsn, *rest = sys.argv[1:]
    if verb == "prepare":
        await prepare(dsn)
    elif verb == "put":
        async with producer(dsn) as put:
            await _put_lines(put)
    elif verb == "retain":
        assert retain, "this side keeps nothing"
        await retain(dsn)
    else:
        await run(dsn, rest[0], int(rest[1]))


async def _put_lines(put: Put) -> None:
    """Inserts the jobs of each line of input; prints the monotonic time, which processes share, of their commit."""
    while line := await asyncio.to_thread(sys.stdin.readline):
        await put(json.loads(line))
        print(time.monotonic(), flush=True)
