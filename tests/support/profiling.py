"""Measures a function's cost as CPU time, or as a call count, which does not depend on the machine or its load."""

import cProfile
import gc
import statistics
import time
from collections.abc import Callable


def count_calls(work: Callable[[], object]) -> int:
    """Counts the function calls that `work` makes, including built-ins, after a warm-up run."""
    work()
    gc.disable()  # a collection would add the calls of finalizers and of Hypothesis's callback
    try:
        with cProfile.Profile() as profile:
            work()
    finally:
        gc.enable()
    return sum(entry.callcount for entry in profile.getstats())


def cpu_us(work: Callable[[], object], rounds: int) -> float:
    """Returns the CPU time of one call of `work` in microseconds: the median of five series of `rounds` calls."""
    tries = []
    for _ in range(5):
        began_s = time.process_time()
        for _ in range(rounds):
            work()
        tries.append((time.process_time() - began_s) / rounds * 1e6)
    return statistics.median(tries)
