"""What the arrivals say about a replay."""

from collections import Counter, defaultdict
from collections.abc import Sequence

from tests.support.receiver import Arrival


def doubled(arrivals: Sequence[Arrival]) -> int:
    """How many attempts arrived more than once. What a killed replica had in flight arrives as another attempt."""
    attempts = Counter((each.sequence, each.headers["Relay-Attempt"]) for each in arrivals)
    return attempts.total() - len(attempts)


def inversions(arrivals: Sequence[Arrival]) -> int:
    """How many jobs of one replay first arrived after a later one, or had a live job of their entity before them.

    A live job may arrive before all replayed jobs of its entity, or after them.
    """
    found, seen = 0, set[int]()
    last: defaultdict[str, int] = defaultdict(int)
    passed: set[str] = set()
    for each in sorted(arrivals, key=lambda each: each.started):
        entity_key = each.headers["Relay-Entity-Key"]
        if each.sequence in seen:
            continue
        seen.add(each.sequence)
        if "Relay-Redrive" in each.headers:
            found += each.sequence < last[entity_key] or entity_key in passed
            last[entity_key] = max(each.sequence, last[entity_key])
        elif last[entity_key]:
            passed.add(entity_key)
    return found
