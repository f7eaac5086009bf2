"""A temporary folder with child processes; both are removed when the process that created them exits."""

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
# macOS allows the path of a Unix socket 103 bytes, and Linux 107.
_MOST_FOLDER_BYTES = 103 - len("/outbox-relay-12345678/postgres/.s.PGSQL.65535")


def is_root() -> bool:
    """Whether this process runs as root, which PostgreSQL refuses."""
    return os.geteuid() == 0


def nobody_user_can_access(path: Path) -> bool:
    """Whether the user `nobody` may enter `path` and every folder above it."""
    return all(folder.stat().st_mode & 0o001 for folder in (path, *path.parents))


def log_tail(log: Path) -> str:
    """Returns the end of a log on one line, for an error message."""
    return " | ".join(log.read_text(errors="replace").splitlines()[-5:]) or "its log is empty"


class Sandbox:
    """Starts child processes in a temporary folder.

    When the context ends or this process exits, even after SIGKILL, a `guard` process ends the children and removes the
    folder.
    """

    def __init__(self) -> None:
        self._children: dict[subprocess.Popen[bytes], signal.Signals] = {}
        with contextlib.ExitStack() as undo:
            with _uninterrupted():
                self.path = Path(tempfile.mkdtemp(prefix="outbox-relay-", dir=_temporary_folder()))
                # A Ctrl-C that arrives before the guard has its own session ends the guard too.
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
        """Starts a child whose output is appended to `log`.

        With `nobody`, it runs as the user `nobody` if this process is root. `end` is the signal that ends it with the
        sandbox, by default SIGKILL. It has a session of its own, so that Ctrl-C reaches only this process.
        """
        drop = as_nobody and is_root()
        with log.open("ab") as output, _uninterrupted():
            child = subprocess.Popen(
                argv,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.STDOUT,
                start_new_session=True,
                cwd=self.path,
                env=env,
                user=NOBODY if drop else None,
                group=NOBODY if drop else None,
                extra_groups=[] if drop else None,
            )
            # Windows lacks the name, and the pytest plugin imports this module there too.
            self._children[child] = stop_signal or signal.SIGKILL
            self._update_guard()
        return child

    def stop(self, child: subprocess.Popen[bytes], number: signal.Signals, *, fallback: signal.Signals) -> int:
        """Sends a signal to a child, after 15 s also the signal `then`, and returns the exit code."""
        child.send_signal(number)
        try:
            code = child.wait(STOP_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            child.send_signal(fallback)
            code = child.wait()
        self.untrack(child)
        return code

    def untrack(self, child: subprocess.Popen[bytes]) -> None:
        """Removes an exited child from the list, so that another process with its id is never signalled."""
        if self._children.pop(child, None) is not None:
            self._update_guard()

    def close(self) -> None:
        """Ends every child and removes the folder. May be called twice."""
        with _uninterrupted():
            for child, end in list(self._children.items()):
                self.stop(child, end, fallback=signal.SIGKILL)
            if self._guard.stdin is not None:
                self._guard.stdin.close()
            self._guard.wait()

    def _update_guard(self) -> None:
        children = " ".join(f"{child.pid}:{end.value}" for child, end in self._children.items())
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
def _uninterrupted() -> Iterator[None]:
    """Defers Ctrl-C, so that no child is started without being listed, and no cleanup is cut short."""
    before = signal.getsignal(signal.SIGINT)
    # Only the main thread receives signals and may set handlers.
    if threading.current_thread() is not threading.main_thread() or before is None:
        yield
        return
    received: list[int] = []
    signal.signal(signal.SIGINT, lambda number, _: received.append(number))
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, before)
        for number in received[:1]:
            signal.raise_signal(number)


def _temporary_folder() -> Path:
    """Returns the default one, or /tmp if PostgreSQL cannot use it: it is too long, or hidden from `nobody`."""
    default = Path(tempfile.gettempdir()).resolve()
    is_usable = len(bytes(default)) <= _MOST_FOLDER_BYTES and (not is_root() or nobody_user_can_access(default))
    return default if is_usable else Path("/tmp")  # noqa: S108 - only for mkdtemp
