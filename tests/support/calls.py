"""Counts Python calls, which unlike CPU time do not depend on the machine or its load."""

import cProfile
from collections.abc import Callable


def calls(work: Callable[[], object]) -> int:
    """The calls that `work` makes, built-in ones included, after a first run that fills the caches."""
    work()
    with cProfile.Profile() as profile:
        work()
    return sum(entry.callcount for entry in profile.getstats())
