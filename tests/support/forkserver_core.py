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
    with socket.socket(fileno=os.dup(0)) as owner:
        while descriptors := socket.recv_fds(owner, 1, 4)[1]:
            if os.fork() == 0:
                owner.close()
                _supervise(socket.socket(fileno=descriptors[0]), descriptors[1:], main)
            for descriptor in descriptors:
                os.close(descriptor)
            with contextlib.suppress(ChildProcessError):
                while os.waitpid(-1, os.WNOHANG)[0]:
                    pass


def _supervise(channel: socket.socket, streams: list[int], main: Callable[[], object]) -> NoReturn:
    """Runs one command as a child and reports its exit code. Kills it if the owner closes the channel or dies."""
    try:
        with channel.makefile() as lines:
            request = json.loads(lines.readline())
        pid = os.fork()
        if pid == 0:
            channel.close()
            _become(request, streams, main)
        for stream in streams:
            os.close(stream)
        threading.Thread(target=_kill_when_closed, args=(channel, pid), daemon=True).start()
        with contextlib.suppress(ConnectionError):
            channel.sendall(INT_STRUCT.pack(pid))
        status = os.waitpid(pid, 0)[1]
        channel.sendall(INT_STRUCT.pack(os.waitstatus_to_exitcode(status)))
    finally:
        os._exit(0)


def _kill_when_closed(channel: socket.socket, pid: int) -> None:
    with contextlib.suppress(ConnectionError):
        channel.recv(1)
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, signal.SIGKILL)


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
