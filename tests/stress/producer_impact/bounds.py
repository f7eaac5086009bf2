"""The bounds of docs/deploy/application.md, and whether the observations of an activity keep them."""

from collections import Counter, defaultdict
from dataclasses import dataclass, field
from typing import NamedTuple

# A replica has five connections, and one more while its LISTEN connects. A command has two.
_MOST_CONNECTIONS = 8
# What a wait may take beyond a commit. A snapshot's step takes 100 ms, and the rest is for a busy machine.
_LONGEST_WAIT_MS = 500
# The relay's time limit is 30 s, which no transaction of these activities should come near.
_OLDEST_S = 5.0
_MOST_NOTIFY_SHARE = 0.25


class LockWait(NamedTuple):
    """A session of the application waits for a type of lock that another session holds. Both go by their names."""

    waiter: str
    lock: str
    holder: str


@dataclass
class Observations:
    """What the samples and the log show of one activity.

    `notify_in_change` and `notify_in_trigger` count the samples in which the relay held the NOTIFY lock through a
    commit that waits for the disk: by a NOTIFY of its own, or by that of the trigger, as a producer does.
    """

    samples: int = 0
    sampled: Counter[LockWait] = field(default_factory=Counter)
    logged_ms: defaultdict[LockWait, list[float]] = field(default_factory=lambda: defaultdict(list))
    notify_in_change: int = 0
    notify_in_trigger: int = 0
    connections: int = 0
    oldest_s: float = 0.0
    oldest_doing: str = ""
    wal_bytes: int = 0
    temporary_bytes: int = 0


def bound_name(wait: LockWait) -> str | None:
    """Returns the name of the stated bound under which a wait falls, or None if no producer may wait like this."""
    match wait:
        case LockWait(_, "notify" | "extend" as lock, _):
            return lock
        case LockWait("shop captured", "transactionid", "relay capture"):
            return "snapshot"
        case LockWait("shop endpoint", "transactionid", _):
            return "endpoint"
        case LockWait(_, "relation", "autovacuum worker"):
            return "truncation"
    return None


def find_violations(observed: Observations, *, commit_ms: float) -> list[str]:
    """Returns a sentence for each bound that the activity has broken, if its slowest commit took `commit_ms`."""
    found = []
    for wait in sorted({*observed.sampled, *observed.logged_ms}):
        bound, longest_ms = bound_name(wait), max(observed.logged_ms.get(wait, ()), default=0.0)
        # A wait for NOTIFY's lock also lasts while other producers have their turns, so the samples judge its holders.
        if bound is None or (bound != "notify" and longest_ms > _LONGEST_WAIT_MS + commit_ms):
            found.append(f"{wait.waiter} waited {longest_ms:.0f} ms for a lock ({wait.lock}) of {wait.holder}")
    if observed.notify_in_change:
        share = observed.notify_in_change / observed.samples
        found.append(f"the relay held the NOTIFY lock through the commit of a change, in {share:.1%} of the samples")
    if (share := observed.notify_in_trigger / observed.samples) > _MOST_NOTIFY_SHARE:
        found.append(f"the relay's inserts held the NOTIFY lock in {share:.0%} of the samples")
    if observed.connections > _MOST_CONNECTIONS:
        found.append(f"the relay had {observed.connections} connections")
    if observed.oldest_s > _OLDEST_S:
        found.append(f"a transaction of the relay was open for {observed.oldest_s:.1f} s: {observed.oldest_doing}")
    if observed.temporary_bytes:
        found.append(f"the relay wrote {observed.temporary_bytes} bytes of temporary files")
    return found
