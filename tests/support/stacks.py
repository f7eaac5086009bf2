"""Where a process waits: the stacks of its threads, and the awaits of its tasks."""

import asyncio
import faulthandler
import os
import signal
from collections import Counter
from pathlib import Path

SIGNAL = signal.SIGUSR2
END = "end of the stacks\n"


def format_tasks() -> str:
    """Returns a line for each place at which tasks of the running event loop wait, with their number."""
    places = Counter(map(_place, asyncio.all_tasks()))
    return "".join(f"{tasks:4} {place}\n" for place, tasks in sorted(places.items()))


def install_dump_handler() -> None:
    """Makes this process print its stacks and then END to its standard error, whenever it gets SIGNAL."""

    def print_tasks() -> None:
        os.write(2, f"{format_tasks()}{END}".encode())

    def on_signal(*_: object) -> None:
        try:
            loop = asyncio.get_running_loop()
        except RuntimeError:
            # The signal may have interrupted a write to `sys.stderr`.
            os.write(2, END.encode())
        else:
            # The signal may have interrupted a task, which has no chain of awaits until it waits again.
            loop.call_soon_threadsafe(print_tasks)

    signal.signal(SIGNAL, on_signal)
    # This prints the threads also if the interpreter never gets to run the handler above.
    faulthandler.register(SIGNAL, file=2, chain=True)


def _place(task: asyncio.Task[object]) -> str:
    """Returns the chain of a task's awaits. `Task.get_stack` has only the outermost one."""
    calls, coroutine = list[str](), task.get_coro()
    while frame := getattr(coroutine, "cr_frame", None):
        calls.append(f"{Path(frame.f_code.co_filename).name}:{frame.f_lineno} {frame.f_code.co_name}")
        coroutine = coroutine.cr_await
    return " > ".join(calls)
