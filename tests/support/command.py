"""Runs `relay` commands through a fork server that has already imported the package.

Imports take most of the CPU time of a short command or a short-lived replica, and forking avoids them. Tests of startup
itself run `python -m relay` instead.
"""

import asyncio
import atexit
import contextlib
import functools
import json
import os
import select
import signal
import socket
import subprocess
import sys
import tempfile
import threading
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import relay
from tests.support.forkserver_core import INT_STRUCT
from tests.support.guard.program_guard import guard_environment

ROOT = Path(relay.__file__).parents[1]
# The interpreter and the C library read environment variables with these prefixes only at process startup.
READ_AT_START = ("PYTHON", "LD_", "DYLD_", "MALLOC_", "OPENSSL_", "LANG", "LC_", "TZ")
_WARM_ENVIRONMENT = {**os.environ, "PYTHONPATH": str(ROOT)}


def can_fork(environment: Mapping[str, str]) -> bool:
    """Whether every variable of `environment` takes effect in a forked process."""
    return all(
        _WARM_ENVIRONMENT.get(name) == value for name, value in environment.items() if name.startswith(READ_AT_START)
    )


class ForkedProcess:
    """A forked `relay` command with exactly the given environment variables, used like a `subprocess.Popen`.

    The command runs in its own session, and is killed when the test process ends, even by SIGKILL. The caller must
    close the descriptors that it passes as streams. Without `stdin`, the command reads /dev/null. With `release`, the
    command comes from the release installed in that directory.
    """

    def __init__(
        self,
        arguments: Sequence[str],
        environment: Mapping[str, str],
        folder: Path,
        *,
        stdout: int,
        stderr: int,
        stdin: int | None = None,
        release: Path | None = None,
    ) -> None:
        assert release or can_fork(environment), "these variables need a process that starts as `python -m relay`"
        self.args = arguments
        self.returncode: int | None = None
        self._reading = threading.Lock()
        request = {"arguments": list(arguments), "environment": guard_environment(environment), "folder": str(folder)}
        # Once the server has the channel, it blocks until it can read this line.
        line = json.dumps(request).encode() + b"\n"
        self._channel, theirs = socket.socketpair()
        with theirs, Path(os.devnull).open() as null:
            streams = [null.fileno() if stdin is None else stdin, stdout, stderr]
            socket.send_fds(_warm(release), [b"!"], [theirs.fileno(), *streams])
        self._channel.sendall(line)
        self.pid = self._read()

    def poll(self) -> int | None:
        """Returns the exit code, or None while the process runs."""
        # As with Popen, report the process as running while another thread is in `wait`.
        if self._reading.acquire(blocking=False):
            try:
                self._collect(0)
            finally:
                self._reading.release()
        return self.returncode

    def wait(self, timeout: float | None = None) -> int:
        """Waits for the exit code; raises `subprocess.TimeoutExpired` after `timeout` seconds."""
        with self._reading:
            self._collect(timeout)
        if self.returncode is None:
            raise subprocess.TimeoutExpired(self.args, timeout)
        return self.returncode

    def send_signal(self, number: int) -> None:
        """Sends a signal unless the process has ended."""
        if self.poll() is None:
            with contextlib.suppress(ProcessLookupError):
                os.kill(self.pid, number)

    def kill(self) -> None:
        """Sends SIGKILL unless the process has ended."""
        self.send_signal(signal.SIGKILL)

    def _collect(self, timeout_s: float | None) -> None:
        if self.returncode is None:
            readable = select.poll()
            readable.register(self._channel, select.POLLIN)
            if readable.poll(None if timeout_s is None else timeout_s * 1000):
                self.returncode = self._read()
                self._channel.close()

    def _read(self) -> int:
        data = self._channel.recv(INT_STRUCT.size, socket.MSG_WAITALL)
        assert data, "tests.support.forkserver has ended; its error is in the output of the first test that used it"
        return INT_STRUCT.unpack(data)[0]


@dataclass(frozen=True)
class RunningCommand:
    """A command whose standard output and standard error are pipes."""

    process: ForkedProcess
    stdout: asyncio.StreamReader
    stderr: asyncio.StreamReader

    async def ended(self) -> tuple[int, str, str]:
        """Waits for the command to exit, and returns the exit code and the unread stdout and stderr.

        Kills the command if the wait is canceled.
        """
        try:
            output, error = await asyncio.gather(self.stdout.read(), self.stderr.read())
            return await asyncio.to_thread(self.process.wait), output.decode(), error.decode()
        finally:
            self.process.kill()
            self.process.wait()


async def start_relay(
    arguments: Sequence[str], environment: Mapping[str, str], folder: Path, release: Path | None = None, **streams: int
) -> RunningCommand:
    """Starts a `relay` command with piped output. A descriptor passed as `stdin`, `stdout` or `stderr` overrides it."""
    (out, stdout), (err, stderr) = os.pipe(), os.pipe()
    try:
        process = ForkedProcess(
            arguments, environment, folder, release=release, **{"stdout": stdout, "stderr": stderr, **streams}
        )
    finally:
        os.close(stdout)
        os.close(stderr)
    return RunningCommand(process, await read_pipe(out), await read_pipe(err))


async def run_relay(
    arguments: Sequence[str], environment: Mapping[str, str], folder: Path, release: Path | None = None, **streams: int
) -> tuple[int, str, str]:
    """Runs a command with exactly these environment variables; returns its exit code, stdout and stderr."""
    started = await start_relay(arguments, environment, folder, release, **streams)
    return await started.ended()


def run_relay_sync(
    arguments: Sequence[str], environment: Mapping[str, str], release: Path | None = None
) -> subprocess.CompletedProcess[str]:
    """Runs a `relay` command in the current directory and blocks until it exits, like `subprocess.run`."""
    with tempfile.TemporaryFile("w+") as out, tempfile.TemporaryFile("w+") as err:
        code = ForkedProcess(
            arguments, environment, Path.cwd(), stdout=out.fileno(), stderr=err.fileno(), release=release
        ).wait()
        out.seek(0)
        err.seek(0)
        return subprocess.CompletedProcess(arguments, code, out.read(), err.read())


async def read_pipe(descriptor: int) -> asyncio.StreamReader:
    """Returns a stream reader that owns the read end of a pipe and closes it at EOF."""
    stream = asyncio.StreamReader(limit=1 << 20)
    protocol = asyncio.StreamReaderProtocol(stream)
    await asyncio.get_running_loop().connect_read_pipe(lambda: protocol, os.fdopen(descriptor, "rb"))
    return stream


@functools.cache
def _warm(release: Path | None) -> socket.socket:
    if release:
        argv = [release / ".venv/bin/python", "-m", "tests.support.forkserver_release", release]
    else:
        argv = [sys.executable, "-m", "tests.support.forkserver"]
    ours, theirs = socket.socketpair()
    with theirs:
        process = subprocess.Popen(
            argv,
            stdin=theirs,
            stdout=subprocess.DEVNULL,
            cwd=Path(__file__).parents[2],
            env=_WARM_ENVIRONMENT,
            start_new_session=True,
        )
    atexit.register(process.wait)
    atexit.register(ours.close)
    return ours
