"""The percentile definition used in published measurements."""

import math
from collections.abc import Collection


def p99(values: Collection[float]) -> float:
    """Returns the smallest value that at least 99% of the values do not exceed."""
    return sorted(values)[math.ceil(0.99 * len(values)) - 1]
