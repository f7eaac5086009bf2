"""Where a process waits: the stacks of its threads, and the awaits of its tasks."""

import asyncio
import contextlib
import faulthandler
import os
import signal
import time
from collections import Counter
from pathlib import Path

_SIGNAL = signal.SIGUSR2
_END = "end of the stacks\n"
_PATIENCE_S = 10.0
_LAST_LINES = 5


def of_tasks() -> str:
    """Returns a line for each place at which tasks of the running event loop wait, with their number."""
    places = Counter(map(_place, asyncio.all_tasks()))
    return "".join(f"{tasks:4} {place}\n" for place, tasks in sorted(places.items()))


def print_on_request() -> None:
    """Makes this process answer `of_process` on its standard error."""

    def print_tasks() -> None:
        os.write(2, f"{of_tasks()}{_END}".encode())

    def on_signal(*_: object) -> None:
        try:
            loop = asyncio.get_running_loop()
        except RuntimeError:
            # The signal may have interrupted a write to `sys.stderr`.
            os.write(2, _END.encode())
        else:
            # The signal may have interrupted a task, which has no chain of awaits until it waits again.
            loop.call_soon_threadsafe(print_tasks)

    signal.signal(_SIGNAL, on_signal)
    # This prints the threads also if the interpreter never gets to run the handler above.
    faulthandler.register(_SIGNAL, file=2, chain=True)


def of_process(pid: int, log: Path) -> str:
    """Returns the last lines and the stacks of a `Forked` process whose standard error is `log`. Blocks meanwhile."""
    before = log.read_bytes()
    last_lines = b"".join(before.splitlines(keepends=True)[-_LAST_LINES:])
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, _SIGNAL)
    give_up_s = time.monotonic() + _PATIENCE_S
    while _END.encode() not in (added := log.read_bytes()[len(before) :]):
        if time.monotonic() > give_up_s:
            added += b"no tasks were printed: the process is stopped, has ended, or blocks its event loop\n"
            break
        time.sleep(0.05)
    return (last_lines + added).decode(errors="replace")


def _place(task: asyncio.Task[object]) -> str:
    """Returns the chain of a task's awaits. `Task.get_stack` has only the outermost one."""
    calls, coroutine = list[str](), task.get_coro()
    while frame := getattr(coroutine, "cr_frame", None):
        calls.append(f"{Path(frame.f_code.co_filename).name}:{frame.f_lineno} {frame.f_code.co_name}")
        coroutine = coroutine.cr_await
    return " > ".join(calls)
