"""The fork server's main loop. It uses only the standard library, so that it can run with any release.

Standard input is a socket to the owner, `tests.support.command`, and the server exits when the owner closes it. A
request is one byte with four descriptors: a channel and the command's three standard streams. The owner writes the
command to the channel as a line of JSON, and then reads the command's process id and, later, its exit code.
"""

import atexit
import contextlib
import gc
import importlib
import json
import os
import select
import signal
import socket
import struct
import sys
import threading
import traceback
from collections.abc import Callable, Iterable
from typing import Any, NoReturn

from tests.support import stacks

INT_STRUCT = struct.Struct("i")


def serve(modules: Iterable[str], main: Callable[[], object]) -> None:
    """Imports `modules`, and then forks a process that calls `main` for each request."""
    gc.disable()
    for name in modules:
        importlib.import_module(name)
    gc.freeze()
    gc.enable()
    with contextlib.closing(_Supervisor()) as supervisor:
        forked = supervisor.run()
    if forked:
        _become(*forked, main)


class _Supervisor:
    """Forks the commands and reports their exit codes. Kills a command if the owner closes its channel or dies.

    One loop supervises all commands, because forking a supervisor for each would cost a third of a short command's CPU.
    """

    def __init__(self) -> None:
        self._owner = socket.socket(fileno=os.dup(0))
        self._exits, self._wakeup = socket.socketpair()
        self._wakeup.settimeout(0)
        signal.set_wakeup_fd(self._wakeup.fileno())
        signal.signal(signal.SIGCHLD, lambda *_: None)
        #: The channel of each running command, by process id.
        self._channels: dict[int, socket.socket] = {}

    def run(self) -> tuple[dict[str, Any], list[int]] | None:
        """Returns the request and the streams in each forked process, and None in the server when the owner is gone."""
        while True:
            ready, _, _ = select.select([self._owner, self._exits, *self._channels.values()], [], [])
            for pid in [pid for pid, channel in self._channels.items() if channel in ready]:
                self._kill(pid)
            if self._exits in ready:
                self._exits.recv(4096)
                self._report_exits()
            if self._owner not in ready:
                continue
            if not (descriptors := socket.recv_fds(self._owner, 1, 4)[1]):
                for pid in list(self._channels):
                    self._kill(pid)
                return None
            if request := self._fork(socket.socket(fileno=descriptors[0])):
                return request, descriptors[1:]
            for stream in descriptors[1:]:
                os.close(stream)

    def close(self) -> None:
        """Restores the signal handling and closes every socket, so that a command inherits none of them."""
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        signal.set_wakeup_fd(-1)
        for each in (self._owner, self._exits, self._wakeup, *self._channels.values()):
            each.close()

    def _fork(self, channel: socket.socket) -> dict[str, Any] | None:
        """Returns the request in the forked process, and None in the server."""
        with channel.makefile("rb") as lines:
            line = lines.readline()
        if not line.endswith(b"\n"):  # the owner has died
            channel.close()
            return None
        pid = os.fork()
        self._channels[pid] = channel
        if pid == 0:
            return json.loads(line)
        _send(channel, pid)
        return None

    def _kill(self, pid: int) -> None:
        self._channels.pop(pid).close()
        os.kill(pid, signal.SIGKILL)

    def _report_exits(self) -> None:
        with contextlib.suppress(ChildProcessError):
            while (ended := os.waitpid(-1, os.WNOHANG))[0]:
                pid, status = ended
                if channel := self._channels.pop(pid, None):
                    with channel:
                        _send(channel, os.waitstatus_to_exitcode(status))


def _send(channel: socket.socket, number: int) -> None:
    with contextlib.suppress(ConnectionError):
        channel.sendall(INT_STRUCT.pack(number))


def _become(request: dict[str, Any], streams: list[int], main: Callable[[], object]) -> NoReturn:
    code = 1
    try:
        os.setsid()
        for number, stream in enumerate(streams):
            os.dup2(stream, number)
            os.close(stream)
        sys.stdin = open(0, closefd=False)  # noqa: SIM115 - for the life of the process
        os.chdir(request["folder"])
        os.environ.clear()
        os.environ.update(request["environment"])
        stacks.install_dump_handler()
        sys.argv = ["relay", *request["arguments"]]
        main()
    except SystemExit as ending:
        code = ending.code or 0
    except BaseException:  # noqa: BLE001 - printed as the interpreter prints it
        traceback.print_exc()
    _exit(code)


def _exit(code: int) -> NoReturn:
    """Exits like the interpreter, but skips module teardown, which would copy every copy-on-write page."""
    try:
        threading._shutdown()
        atexit._run_exitfuncs()
        sys.stdout.flush()
        sys.stderr.flush()
        os._exit(code)
    finally:
        os._exit(120)  # Python's exit code for an error during shutdown
