"""Records branch coverage of `relay/` in every Python process that the tests start, for `make coverage`.

Setting TESTS_COVERAGE_FOLDER enables the hook, and each process writes a data file to that directory. coverage.py saves
only on a normal exit, but the tests kill most replicas. A measured process therefore lets its target save before
sending SIGKILL. Data is lost if the kernel or a non-Python program kills the process.
"""

import atexit
import contextlib
import functools
import os
import signal
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

VARIABLE = "TESTS_COVERAGE_FOLDER"
ROOT = Path(__file__).parents[3]
# SIGURG is ignored by default, so it is harmless to processes without this hook.
SAVE_AND_DIE = signal.SIGURG
# How long to wait for a process to save. A process that is stopped, or hangs in native code, never saves.
PATIENCE_S = 3


def start() -> None:
    """Starts measuring this process, its forks and its subprocesses. Does nothing if coverage.py is not installed."""
    try:
        from coverage import Coverage  # noqa: PLC0415
    except ImportError:
        return
    folder = Path(os.environ[VARIABLE])
    if not os.access(folder, os.W_OK):
        return
    # Use `include`, because with `source` every save would search the tree for files that never ran.
    coverage = Coverage(folder / "data", config_file=ROOT / "pyproject.toml", include=[f"{ROOT}/relay/*"])
    # Save with `get_data`, because `Coverage.save` would also hash the whole data file each time.
    save, kill, leave = coverage.get_data, os.kill, os._exit

    def begin() -> None:
        with contextlib.suppress(OSError):
            _unsaved(folder, os.getpid()).touch()

    def end() -> None:
        # Saving can fail if a test has exhausted the process's file descriptors or changed its user.
        with contextlib.suppress(Exception):
            save()
        with contextlib.suppress(OSError):
            _unsaved(folder, os.getpid()).unlink()

    def save_and_die(*_: object) -> None:
        end()
        kill(os.getpid(), signal.SIGKILL)

    def save_and_leave(code: int) -> None:
        end()
        leave(code)

    signal.signal(SAVE_AND_DIE, save_and_die)
    atexit.register(end)
    os._exit = save_and_leave
    os.kill, os.killpg = _patient(os.kill, folder), _patient(os.killpg, folder)
    # Saving clears the collected data, so a forked child does not write its parent's data again.
    os.register_at_fork(before=save, after_in_child=begin)
    _pass_on(folder)
    begin()
    coverage.start()


def _unsaved(folder: Path, pid: int) -> Path:
    """Returns the marker file that exists while the process `pid` has unsaved coverage data."""
    return folder / f"unsaved-{pid}"


def _patient(kill: Callable[[int, int], None], folder: Path) -> Callable[[int, int], None]:
    def patient(pid: int, number: int) -> None:
        if number != signal.SIGKILL or not _unsaved(folder, pid).exists():
            kill(pid, number)
            return
        kill(pid, SAVE_AND_DIE)
        deadline = time.monotonic() + PATIENCE_S
        while _unsaved(folder, pid).exists() and time.monotonic() < deadline:
            time.sleep(0.005)
        with contextlib.suppress(ProcessLookupError):
            kill(pid, number)

    return patient


def _pass_on(folder: Path) -> None:
    """Passes TESTS_COVERAGE_FOLDER to every subprocess, even one with a custom environment."""
    start = subprocess.Popen.__init__

    @functools.wraps(start)
    def measured(process: Any, *arguments: Any, env: Any = None, **options: Any) -> None:
        start(process, *arguments, env={**(os.environ if env is None else env), VARIABLE: str(folder)}, **options)

    subprocess.Popen.__init__ = measured
