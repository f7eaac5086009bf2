"""What a function costs: its Python calls, which do not depend on the machine or its load, and its CPU time."""

import cProfile
import statistics
import time
from collections.abc import Callable


def count_calls(work: Callable[[], object]) -> int:
    """The calls that `work` makes, built-in ones included, after a first run that fills the caches."""
    work()
    with cProfile.Profile() as profile:
        work()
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
