"""Keeps a request from starting with settings that changed more than a second ago.

The statement that claims a job checks its destination's pause and its endpoint's version. That check is valid for 1 s.
If the request has not been written by then, whatever it was waiting for, the check is repeated first. A job that fails
the recheck is released without using an attempt. Only a waiting request causes a statement, and one result serves all
jobs of a destination for another second.
"""

import asyncio
import math
import time
from collections.abc import Callable, Iterable
from typing import Any, NamedTuple, Protocol

from relay.database.connection.pool import Database
from relay.errors import ExpiredError, UnsentError
from relay.http.resources.cpu_wait import CpuWait
from relay.model.delivery import Job
from relay.model.destination import Destination
from relay.rules.matching.discard import expires_s

#: A check is valid for this long after its statement was sent.
VALID_S = 1.0
# A result is valid for at least this long after it arrives, so a slow database cannot outdate every result.
_MIN_VALID_S = 0.5
# A request waits for a recheck while it occupies a slot that another database's jobs could use. It therefore gives up
# after this time plus twice the duration of the previous recheck, which is enough for a database that is always slow.
_PATIENCE_S = 1.0
# In a broadcast, thousands of endpoints leave the TLS handshake queue one at a time. This interval batches them.
_MIN_INTERVAL_S = 0.02

# The arguments of outbox.endpoint_version: destination, tenant and topic.
type _Key = tuple[str, str | None, str | None]


class UnconfirmedError(UnsentError):
    """A job's settings have changed since its claim, or the database did not confirm them in time."""

    def __init__(self, *, keeps_run_at: bool) -> None:
        super().__init__("the destination's settings were not confirmed")
        #: See `Settlement.keeps_run_at`.
        self.keeps_run_at = keeps_run_at


class CurrentSettings(Protocol):
    """The part of `relay.engine.engine.DestinationGroup` that a recheck uses."""

    def confirm_settings(self, destination: Destination, endpoint_version: int | None) -> bool:
        """Whether an attempt's copy of a destination is still current. `endpoint_version` is from the database."""

    def finds_old_jobs(self) -> bool:
        """Whether the group's polls would find a released job that keeps its `run_at`."""


class _Result(NamedTuple):
    valid_until_s: float
    is_paused: bool
    endpoint_version: int | None


class _Pending(NamedTuple):
    result: asyncio.Future[_Result]
    give_up_s: float


def mark_checked(jobs: Iterable[Any], sent_s: float) -> None:
    """Sets `Job.checked_until_s` for the jobs that a statement has just returned. It was sent at `sent_s`."""
    until_s = _valid_until_s(sent_s)
    for job in jobs:
        job.checked_until_s = until_s


def _valid_until_s(sent_s: float) -> float:
    return max(sent_s + VALID_S, time.monotonic() + _MIN_VALID_S)


class Rechecker:
    """The "recheck" loop of one database. `wake` makes the loop call `step`."""

    def __init__(
        self, database: Database, *, group_for: Callable[[str], CurrentSettings], wake: Callable[[], None]
    ) -> None:
        self._database = database
        self._group_for = group_for
        self._wake = wake
        self._results: dict[_Key, _Result] = {}
        self._pending: dict[_Key, _Pending] = {}
        self._took_s = 0.0
        self._next_step_s = -math.inf

    async def confirm(self, job: Job, destination: Destination, *, max_wait_s: float) -> float:
        """Returns the monotonic time until which `job` may be sent to `destination`, or raises UnconfirmedError."""
        key: _Key = job.destination, None, None
        if destination.endpoint_context is not None:
            key = job.destination, job.tenant, None if job.routed else job.topic
        result = self._results.get(key)
        if result is None or time.monotonic() >= result.valid_until_s:
            result = await self._wait_for_result(key, max_wait_s)
        group = self._group_for(job.destination)
        if result is None or result.is_paused or not group.confirm_settings(destination, result.endpoint_version):
            raise UnconfirmedError(keeps_run_at=group.finds_old_jobs())
        return result.valid_until_s

    async def _wait_for_result(self, key: _Key, max_wait_s: float) -> _Result | None:
        now_s = time.monotonic()
        # Later requests share the first one's time limit, so a database that hangs occupies the slots only once.
        if (pending := self._pending.get(key)) is None:
            give_up_s = now_s + _PATIENCE_S + 2 * self._took_s
            pending = self._pending[key] = _Pending(asyncio.get_running_loop().create_future(), give_up_s)
        self._wake()
        await asyncio.wait([pending.result], timeout=min(max_wait_s, pending.give_up_s - now_s))
        return pending.result.result() if pending.result.done() else None

    async def step(self) -> float:
        """Runs one statement for all pending rechecks, which stay pending if it fails. Returns the seconds to sleep."""
        if not self._pending:
            return math.inf
        sent_s = time.monotonic()
        if sent_s < self._next_step_s:
            return self._next_step_s - sent_s
        self._next_step_s = sent_s + _MIN_INTERVAL_S
        keys = list(self._pending)
        destinations, tenants, topics = map(list, zip(*keys, strict=True))
        rows = await self._database.fetch(
            "recheck", {"destinations": destinations, "tenants": tenants, "topics": topics}
        )
        self._took_s, until_s = time.monotonic() - sent_s, _valid_until_s(sent_s)
        self._results = {key: result for key, result in self._results.items() if result.valid_until_s > sent_s}
        for row in rows:
            key = keys[row.ordinal - 1]
            self._results[key] = _Result(until_s, row.is_paused, row.endpoint_version)
            self._pending.pop(key).result.set_result(self._results[key])
        return 0.0 if self._pending else math.inf


class AttemptGuard:
    """Implements `relay.http.resources.send_guard.SendGuard`: the job must be unexpired, and its settings current."""

    __slots__ = ("_destination", "_expires_s", "_job", "_rechecker", "valid_until_s")

    def __init__(self, job: Job, destination: Destination, rechecker: Rechecker) -> None:
        self._job = job
        self._destination = destination
        self._rechecker = rechecker
        self._expires_s = expires_s(job, destination)
        self.valid_until_s = min(self._expires_s, job.checked_until_s)

    async def confirm(self, wait: CpuWait) -> None:
        """Returns if the request may be written now. Raises ExpiredError or UnconfirmedError."""
        if self.valid_until_s <= time.monotonic() < self._expires_s:
            wait.begin()
            try:
                until_s = await self._rechecker.confirm(self._job, self._destination, max_wait_s=wait.remaining_s)
            finally:
                wait.end()
            self.valid_until_s = min(self._expires_s, until_s)
        if time.monotonic() >= self._expires_s:
            raise ExpiredError
