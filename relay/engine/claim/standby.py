"""Which replica claims a new job at once, and when the others look whether it has. No I/O.

If all replicas claimed for each new job, all but one would find nothing. So one replica is *first*, and the others
*stand by*: they look four times a second while jobs arrive, and *help* for a while if the first one seems to need it.
This only decides when a replica claims. If replicas disagree on who is first, a job waits for one look at worst.

All destinations of a database have the same first replica, as far as it serves them. Otherwise the jobs of an event
with several subscribers could no longer share their statements. `now_s` is any monotonic clock in seconds.
"""

import hashlib
import math
from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from relay.model.delivery import Job
from relay.model.destination import Destination
from relay.model.fleet import Peer

LOOK_S = 0.25
# A full first replica looks after the others, since a job that it claims would wait for one of its slots.
_LAST_LOOK_S = 0.4
_HELP_S = 1.0
# A replica helps if a job has waited this long, one claim brings so many jobs, or it uses this share of its slots.
_WAITED_S, _MANY_JOBS, _BUSY_SHARE = 0.1, 8, 1 / 8
# So few slots count as a limit, because a small burst fills them.
_FEW_SLOTS = 8


class Usage(NamedTuple):
    """A replica's open requests to a destination, and whether it knows of a backlog in any database."""

    in_flight: int
    backlog: bool


def rank(peer: Peer) -> bytes:
    """The lowest rank is first. Each database dates a start slightly differently, so they choose independently."""
    return hashlib.blake2b(f"{peer.name} {peer.started_us}".encode()).digest()


def _has_limit(destination: Destination) -> bool:
    limits = destination.rate_per_s, destination.rate_per_s_total, destination.max_in_flight_total
    return any(limits) or destination.max_in_flight <= _FEW_SLOTS


class Standby:
    """One replica's part at one database. It claims at once until it has peers, and while `applies` returns false.

    `polls` returns whether jobs arrive without a NOTIFY.
    """

    def __init__(
        self,
        destinations: Mapping[str, Destination],
        *,
        applies: Callable[[], bool] = bool,
        polls: Callable[[], bool] = bool,
        usage: Callable[[str], Usage] = lambda _name: Usage(0, backlog=False),
    ) -> None:
        self._destinations = destinations
        self._applies = applies
        self._polls = polls
        self._usage = usage
        self._ahead: Sequence[Peer] = ()
        self._behind: Sequence[Peer] = ()
        self._troubled = set[str]()
        self._helps_until_s: dict[str, float] = {}
        # The destinations of the jobs since the last heartbeat, and whether the interval before it had several.
        self._claimed_for, self._had_several = set[str](), False
        self._looks_s: dict[str, float] = {}
        # All destinations wait for the same look, so that one claim serves them.
        self._shared_look_s = -math.inf

    def on_heartbeat(self, own_name: str, peers: Sequence[Peer]) -> None:
        """Takes the live replicas, which include this one."""
        own = next((rank(each) for each in peers if each.name == own_name), b"")
        self._ahead = [each for each in peers if rank(each) < own]
        self._behind = [each for each in peers if rank(each) > own]
        self._troubled = {name for each in peers for name in each.troubled}
        self._claimed_for, self._had_several = set(), len(self._claimed_for) > 1
        self._helps_until_s = {name: at_s for name, at_s in self._helps_until_s.items() if name in self._destinations}

    def on_claimed(self, jobs: Sequence[Job], began_s: float) -> None:
        """Begins or continues to help where these jobs, which the dispatcher already has, show a need."""
        if not self._ahead:
            return
        late = {job.destination for job in jobs if began_s - job.due_s > _WAITED_S}
        for name in {job.destination for job in jobs if job.destination in self._destinations}:
            self._claimed_for.add(name)
            if name in late or len(jobs) >= _MANY_JOBS or self._is_busy(name):
                self._helps_until_s[name] = began_s + _HELP_S

    @property
    def follows(self) -> bool:
        """Whether another replica may be first for some destination."""
        return bool(self._ahead) and self._pays()

    def stands_by(self, name: str, now_s: float) -> bool:
        """Whether this replica leaves the new jobs of a destination to the first one."""
        if not self._may_leave_to(self._ahead, name):
            return False
        return now_s >= self._helps_until_s.get(name, -math.inf) and not self._is_busy(name)

    def gives_way(self, name: str) -> bool:
        """Whether this replica is first, but leaves new jobs to the others because its slots are full."""
        if not self._may_leave_to(self._behind, name) or self._may_leave_to(self._ahead, name):
            return False
        in_flight, backlog = self._usage(name)
        return in_flight >= self._destinations[name].max_in_flight and not backlog

    def plan_look(self, name: str, now_s: float) -> bool:
        """Plans to look for a job that was left to others. Returns False if a look is planned already."""
        if name in self._looks_s:
            return False
        if self._shared_look_s <= now_s:
            self._shared_look_s = now_s + LOOK_S
        self._looks_s[name] = now_s + _LAST_LOOK_S if self.gives_way(name) else self._shared_look_s
        return True

    def next_look_s(self) -> float:
        """When the next look is due; infinite if none is planned."""
        return min(self._looks_s.values(), default=math.inf)

    def pop_due(self, now_s: float) -> list[str]:
        """Removes and returns the destinations whose look is due."""
        due = [name for name, look_s in self._looks_s.items() if look_s <= now_s]
        for name in due:
            del self._looks_s[name]
        return due

    def _may_leave_to(self, peers: Sequence[Peer], name: str) -> bool:
        # With trouble anywhere, all claim. Otherwise a first replica with a stale secret would get every attempt.
        if not peers or name in self._troubled or name not in self._destinations:
            return False
        is_served = any(name not in each.unserved for each in peers)
        return is_served and not _has_limit(self._destinations[name]) and self._pays()

    def _pays(self) -> bool:
        # The unannounced jobs of several destinations are mostly found by polls, and sooner by those of all replicas.
        has_several = self._had_several or len(self._claimed_for) > 1
        return self._applies() and not (has_several and self._polls())

    def _is_busy(self, name: str) -> bool:
        return self._usage(name).in_flight >= _BUSY_SHARE * self._destinations[name].max_in_flight
