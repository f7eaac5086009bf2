"""Measures a function's cost as CPU time, or as a call count, which does not depend on the machine or its load."""

import gc
import statistics
import sys
import time
from collections.abc import Callable


def count_calls(work: Callable[[], object]) -> int:
    """Counts the function calls that `work` makes, including built-ins, after a warm-up run."""
    work()
    gc.disable()  # a collection would add the calls of finalizers and of Hypothesis's callback
    events = []
    # Unlike cProfile, this hook ignores other threads, such as xdist's.
    sys.setprofile(lambda _frame, event, _argument: events.append(event))
    try:
        work()
    finally:
        sys.setprofile(None)
        gc.enable()
    return events.count("call") + events.count("c_call")


def cpu_us(work: Callable[[], object], rounds: int) -> float:
    """Returns the CPU time of one call of `work` in microseconds: the median of five series of `rounds` calls."""
    tries = []
    for _ in range(5):
        began_s = time.process_time()
        for _ in range(rounds):
            work()
        tries.append((time.process_time() - began_s) / rounds * 1e6)
    return statistics.median(tries)
