"""Detects typos for "did you mean" hints.

Similarity scores are too generous for this: they match `max_retries` to `max_age_s`, and `unpause` to `pause`.
"""

import re
from collections.abc import Iterable

_SEPARATORS = re.compile(r"[-_. ]")
_NUMBER = re.compile(r"[0-9]+")
_MIN_LENGTH = 3


def normalize_name(name: str) -> str:
    """Returns the name in lowercase without separators, so that `maxInFlight` equals `max_in_flight`."""
    return _SEPARATORS.sub("", name.lower())


def is_typo(given: str, name: str) -> bool:
    """Whether the normalized names differ by at most one missing, extra, wrong or transposed character."""
    short, long = sorted((normalize_name(given), normalize_name(name)), key=len)
    if short == long:
        return True
    # Names with different numbers, such as `shard1` and `shard2`, are not typos of each other.
    if len(long) < _MIN_LENGTH or len(long) > len(short) + 1 or _NUMBER.findall(short) != _NUMBER.findall(long):
        return False
    same = next((index for index, character in enumerate(short) if character != long[index]), len(short))
    short, long = short[same:], long[same:]
    if len(short) < len(long):
        return short == long[1:]
    return short[1:] == long[1:] or short == long[1] + long[0] + long[2:]


def suggest_name(given: str, names: Iterable[str]) -> str | None:
    """Returns the name that `given` is probably a typo of, or None unless exactly one name matches."""
    close = [name for name in names if is_typo(given, name)]
    best = [name for name in close if normalize_name(name) == normalize_name(given)] or close
    return best[0] if len(best) == 1 else None
