"""The subcommands that every system under test implements: prepare DSN | put DSN | run DSN URL SLOTS | retain DSN."""

import asyncio
import json
import sys
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager

#: A job's JSON payload and its entity key, which is None for an unordered job.
Job = tuple[str, str | None]
#: Inserts jobs in one transaction, and returns after the commit. For a single job, it uses the system's single-job API.
Put = Callable[[Sequence[Job]], Awaitable[None]]


async def run_command(
    *,
    prepare: Callable[[str], Awaitable[object]],
    producer: Callable[[str], AbstractAsyncContextManager[Put]],
    run: Callable[[str, str, int], Awaitable[None]],
    retain: Callable[[str], Awaitable[None]] | None = None,
) -> None:
    """Dispatches the subcommand. `run` delivers until SIGTERM, and `retain` deletes the rows of delivered jobs."""
    command, dsn, *rest = sys.argv[1:]
    if command == "prepare":
        await prepare(dsn)
    elif command == "put":
        async with producer(dsn) as put:
            await _put_lines(put)
    elif command == "retain":
        assert retain, "this system has no retention step"
        await retain(dsn)
    else:
        await run(dsn, rest[0], int(rest[1]))


async def _put_lines(put: Put) -> None:
    """Inserts the jobs on each line of stdin, and prints the commit time on the system-wide monotonic clock."""
    while line := await asyncio.to_thread(sys.stdin.readline):
        await put(json.loads(line))
        print(time.monotonic(), flush=True)
