"""Records which branches of `relay/` a Python takes, for `make coverage`.

The variable TESTS_COVERAGE_FOLDER turns it on, and names the folder in which each process leaves a file. coverage.py
saves only at an orderly exit, but most replicas of the tests are killed. So a measured process that sends SIGKILL to
another first lets it save. What the kernel or a program in another language kills is lost.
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
# Any other process ignores this signal.
SAVE_AND_DIE = signal.SIGURG
# A process that is stopped, or hangs outside Python, never saves.
PATIENCE_S = 3


def start() -> None:
    """Measures this process, its forks and its children. Does nothing in an environment without coverage.py."""
    try:
        from coverage import Coverage  # noqa: PLC0415
    except ImportError:
        return
    folder = Path(os.environ[VARIABLE])
    if not os.access(folder, os.W_OK):
        return
    # With `source`, each save would search the tree for files that have not run.
    coverage = Coverage(folder / "data", config_file=ROOT / "pyproject.toml", include=[f"{ROOT}/relay/*"])
    # `Coverage.save` would also hash the whole file each time.
    save, kill, leave = coverage.get_data, os.kill, os._exit

    def begin() -> None:
        with contextlib.suppress(OSError):
            _unsaved(folder, os.getpid()).touch()

    def end() -> None:
        # A test may have left the process without descriptors, or without its user.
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
    # Saving empties the record, so that no fork writes its parent's part again.
    os.register_at_fork(before=save, after_in_child=begin)
    _pass_on(folder)
    begin()
    coverage.start()


def _unsaved(folder: Path, pid: int) -> Path:
    """The file that exists while this process has something to save."""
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
    """Gives the variable also to a child whose environment a test has chosen."""
    start = subprocess.Popen.__init__

    @functools.wraps(start)
    def measured(process: Any, *arguments: Any, env: Any = None, **options: Any) -> None:
        start(process, *arguments, env={**(os.environ if env is None else env), VARIABLE: str(folder)}, **options)

    subprocess.Popen.__init__ = measured
