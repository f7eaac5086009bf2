"""A temporary folder and its child processes, which are all cleaned up when the creating process exits."""

import contextlib
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from types import TracebackType
from typing import Self

from relay.local import guard

NOBODY = 65534
STOP_TIMEOUT_S = 15.0
# Leaves room for PostgreSQL's Unix socket, whose path is limited to 103 bytes on macOS and 107 on Linux.
_MAX_TEMP_DIR_BYTES = 103 - len("/outbox-relay-12345678/postgres/.s.PGSQL.65535")


def is_root() -> bool:
    """Whether this process runs as root. PostgreSQL cannot be started as root."""
    return os.geteuid() == 0


def nobody_user_can_access(path: Path) -> bool:
    """Whether the user `nobody` may enter `path` and every folder above it."""
    return all(folder.stat().st_mode & 0o001 for folder in (path, *path.parents))


def log_tail(log: Path) -> str:
    """Returns the end of a log on one line, for an error message."""
    return " | ".join(log.read_text(errors="replace").splitlines()[-5:]) or "its log is empty"


class Sandbox:
    """Starts child processes in a temporary folder.

    When the context ends or this process exits, the children are stopped and the folder is removed. A separate watchdog
    process (`guard.py`) ensures this even after SIGKILL.
    """

    def __init__(self) -> None:
        self._children: dict[subprocess.Popen[bytes], signal.Signals] = {}
        with contextlib.ExitStack() as undo:
            with _defer_sigint():
                self.path = Path(tempfile.mkdtemp(prefix="outbox-relay-", dir=_temporary_folder()))
                # If startup fails, remove the folder without relying on the watchdog process (`guard.py`). Ctrl-C also
                # kills the watchdog if it has not yet started its own session.
                undo.callback(shutil.rmtree, self.path, ignore_errors=True)
                self.path.chmod(0o711)
                self._guard = subprocess.Popen(
                    [sys.executable, "-I", "-S", str(Path(guard.__file__)), str(self.path)],
                    stdin=subprocess.PIPE,
                    start_new_session=True,
                    cwd="/",
                )
            undo.pop_all()

    def start(
        self,
        argv: Sequence[str],
        *,
        log: Path,
        env: Mapping[str, str] | None = None,
        as_nobody: bool = False,
        stop_signal: signal.Signals | None = None,
    ) -> subprocess.Popen[bytes]:
        """Starts a child process whose output is appended to `log`.

        If `as_nobody` is true and this process is root, the child runs as the user `nobody`. `stop_signal` (SIGKILL by
        default) is sent to the child when the sandbox closes. The child runs in its own session, so that Ctrl-C reaches
        only this process.
        """
        drop_privileges = as_nobody and is_root()
        with log.open("ab") as output, _defer_sigint():
            child = subprocess.Popen(
                argv,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.STDOUT,
                start_new_session=True,
                cwd=self.path,
                env=env,
                user=NOBODY if drop_privileges else None,
                group=NOBODY if drop_privileges else None,
                extra_groups=[] if drop_privileges else None,
            )
            # SIGKILL cannot be the parameter's default: Windows lacks it, and the pytest plugin imports this module
            # there too.
            self._children[child] = stop_signal or signal.SIGKILL
            self._update_guard()
        return child

    def stop(self, child: subprocess.Popen[bytes], signum: signal.Signals, *, fallback: signal.Signals) -> int:
        """Sends `signum` to a child, then `fallback` if it is still running after 15 s. Returns the exit code."""
        child.send_signal(signum)
        try:
            code = child.wait(STOP_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            child.send_signal(fallback)
            code = child.wait()
        self.untrack(child)
        return code

    def untrack(self, child: subprocess.Popen[bytes]) -> None:
        """Stops tracking an exited child, so that a process that reuses its PID is never signaled."""
        if self._children.pop(child, None) is not None:
            self._update_guard()

    def close(self) -> None:
        """Stops all children and removes the folder. Idempotent."""
        with _defer_sigint():
            for child, stop_signal in list(self._children.items()):
                self.stop(child, stop_signal, fallback=signal.SIGKILL)
            if self._guard.stdin is not None:
                self._guard.stdin.close()
            self._guard.wait()

    def _update_guard(self) -> None:
        children = " ".join(f"{child.pid}:{stop_signal.value}" for child, stop_signal in self._children.items())
        if self._guard.stdin is not None:
            self._guard.stdin.write(f"{children}\n".encode())
            self._guard.stdin.flush()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()


@contextlib.contextmanager
def _defer_sigint() -> Iterator[None]:
    """Defers Ctrl-C until the context ends, so that it cannot leave a child untracked or interrupt the cleanup."""
    previous_handler = signal.getsignal(signal.SIGINT)
    # Only the main thread receives signals and may set handlers.
    if threading.current_thread() is not threading.main_thread() or previous_handler is None:
        yield
        return
    received: list[int] = []
    signal.signal(signal.SIGINT, lambda signum, _: received.append(signum))
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, previous_handler)
        for signum in received[:1]:
            signal.raise_signal(signum)


def _temporary_folder() -> Path:
    """Returns the system's temporary folder, or /tmp if that path is too long or inaccessible to the user `nobody`."""
    default = Path(tempfile.gettempdir()).resolve()
    is_usable = len(bytes(default)) <= _MAX_TEMP_DIR_BYTES and (not is_root() or nobody_user_can_access(default))
    return default if is_usable else Path("/tmp")  # noqa: S108 - used only as the parent folder for mkdtemp
