"""Dumps a process's thread stacks and asyncio await chains, to diagnose hangs."""

import asyncio
import faulthandler
import os
import signal
from collections import Counter
from pathlib import Path

SIGNAL = signal.SIGUSR2
END = "end of the stacks\n"


def format_tasks() -> str:
    """Returns one line per distinct await chain in the running event loop, with the number of tasks waiting there."""
    places = Counter(map(_place, asyncio.all_tasks()))
    return "".join(f"{tasks:4} {place}\n" for place, tasks in sorted(places.items()))


def install_dump_handler() -> None:
    """Makes this process print its stacks, followed by `END`, to stderr whenever it receives `SIGNAL`."""

    def print_tasks() -> None:
        os.write(2, f"{format_tasks()}{END}".encode())

    def on_signal(*_: object) -> None:
        try:
            loop = asyncio.get_running_loop()
        except RuntimeError:
            # Use os.write, because the signal may have interrupted a write to `sys.stderr`.
            os.write(2, END.encode())
        else:
            # Defer the dump, because an interrupted task has no await chain until it is suspended again.
            loop.call_soon_threadsafe(print_tasks)

    signal.signal(SIGNAL, on_signal)
    # faulthandler prints the thread stacks even if the interpreter never gets to run the Python handler.
    faulthandler.register(SIGNAL, file=2, chain=True)


def _place(task: asyncio.Task[object]) -> str:
    """Returns a task's full await chain. `Task.get_stack` returns only the outermost frame."""
    calls, coroutine = list[str](), task.get_coro()
    while frame := getattr(coroutine, "cr_frame", None):
        calls.append(f"{Path(frame.f_code.co_filename).name}:{frame.f_lineno} {frame.f_code.co_name}")
        coroutine = coroutine.cr_await
    return " > ".join(calls)
