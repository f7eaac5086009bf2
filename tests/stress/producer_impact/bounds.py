"""Checks an activity's observed impact on producers against the bounds documented in docs/deploy/application.md."""

from collections import Counter, defaultdict
from dataclasses import dataclass, field
from typing import NamedTuple

# A replica has five connections, and one more while its LISTEN connects. A command has two.
_MAX_CONNECTIONS = 8
# How much longer than a commit a lock wait may take. A snapshot batch takes 100 ms, and the rest is for a busy machine.
_LONGEST_WAIT_MS = 500
# Maximum age of a relay transaction. The relay's own limit is 30 s, but these activities should stay far below it.
_OLDEST_S = 5.0
_MAX_NOTIFY_SHARE = 0.25


class LockWait(NamedTuple):
    """An application session's wait for a lock of the type `lock`. `waiter` and `holder` are application names."""

    waiter: str
    lock: str
    holder: str


@dataclass
class Observations:
    """What the samples and the server log recorded during one activity.

    `notify_in_change` and `notify_in_trigger` count the samples in which the relay held the NOTIFY lock during a
    synchronous commit. The first counts the relay's explicit NOTIFYs, and the second counts those sent by the insert
    trigger, as for any producer.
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
    """Returns the name of the documented bound that covers a lock wait, or None if such a wait is never allowed."""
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
    """Returns a message for each bound that the activity violated. `commit_ms` is the slowest commit's latency."""
    found = []
    for wait in sorted({*observed.sampled, *observed.logged_ms}):
        bound, longest_ms = bound_name(wait), max(observed.logged_ms.get(wait, ()), default=0.0)
        # Waits for the NOTIFY lock include time queued behind other producers, so that lock is checked by sampling its
        # holders instead.
        if bound is None or (bound != "notify" and longest_ms > _LONGEST_WAIT_MS + commit_ms):
            found.append(f"{wait.waiter} waited {longest_ms:.0f} ms for a lock ({wait.lock}) of {wait.holder}")
    if observed.notify_in_change:
        share = observed.notify_in_change / observed.samples
        found.append(f"the relay held the NOTIFY lock through the commit of a change, in {share:.1%} of the samples")
    if (share := observed.notify_in_trigger / observed.samples) > _MAX_NOTIFY_SHARE:
        found.append(f"the relay's inserts held the NOTIFY lock in {share:.0%} of the samples")
    if observed.connections > _MAX_CONNECTIONS:
        found.append(f"the relay had {observed.connections} connections")
    if observed.oldest_s > _OLDEST_S:
        found.append(f"a transaction of the relay was open for {observed.oldest_s:.1f} s: {observed.oldest_doing}")
    if observed.temporary_bytes:
        found.append(f"the relay wrote {observed.temporary_bytes} bytes of temporary files")
    return found
