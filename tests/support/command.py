"""Runs `relay` in a process that is forked from one that has already imported it.

The imports take most of the CPU time of a short command. Tests of the start itself run `python -m relay`.
"""

import asyncio
import multiprocessing
import os
import sys
from collections.abc import Mapping, Sequence
from multiprocessing.connection import Connection
from pathlib import Path

_CONTEXT = multiprocessing.get_context("forkserver")
_CONTEXT.set_forkserver_preload(["relay.cli.main", __name__])


async def run_relay(arguments: Sequence[str], environment: Mapping[str, str], folder: Path) -> tuple[int, str, str]:
    """Runs a command with exactly these environment variables; returns its exit code, stdout and stderr."""
    readers, writers = zip(_CONTEXT.Pipe(duplex=False), _CONTEXT.Pipe(duplex=False), strict=True)
    process = start_relay(arguments, environment, folder, *writers)
    out, err = await asyncio.gather(*(asyncio.to_thread(_read, reader) for reader in readers))
    await asyncio.to_thread(process.join)
    assert process.exitcode is not None
    return process.exitcode, out, err


def start_relay(
    arguments: Sequence[str], environment: Mapping[str, str], folder: Path, out: Connection, err: Connection
) -> multiprocessing.Process:
    """Starts a command that writes to `out` and `err`, and closes both in this process."""
    with out, err:
        process = _CONTEXT.Process(target=_become, args=(arguments, dict(environment), folder, out, err))
        process.start()
    return process


def _read(reader: Connection) -> str:
    with reader, os.fdopen(os.dup(reader.fileno()), encoding="utf-8") as stream:
        return stream.read()


def _become(
    arguments: Sequence[str], environment: Mapping[str, str], folder: Path, out: Connection, err: Connection
) -> None:
    from relay.__main__ import main  # noqa: PLC0415

    os.environ.clear()
    os.environ.update(environment)
    os.chdir(folder)
    for connection, descriptor in ((out, 1), (err, 2)):
        os.dup2(connection.fileno(), descriptor)
        connection.close()
    sys.argv = ["relay", *arguments]
    main()
