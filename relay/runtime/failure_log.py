"""Logs when a destination begins to fail, that it still does, and when it recovers."""

import asyncio
import logging
import math
import time
from collections.abc import Callable
from dataclasses import dataclass, field

from relay.model.delivery import Failure, Job, Settlement
from relay.model.endpoints import is_endpoint
from relay.telemetry import event

# A failure is logged once nothing was delivered for so long. So a single failure between deliveries is not logged, and
# the first failure of a new installation is logged at once.
_QUIET_S = 10.0
_REMIND_S = 300.0


@dataclass(slots=True)
class _Outage:
    """The failed attempts since a delivery. `timer` is set while some of them are not logged yet."""

    began_s: float = field(default_factory=time.monotonic)
    attempts: int = 0
    logged_s: float | None = None
    timer: asyncio.TimerHandle | None = None
    #: The databases whose jobs have failed. Only a delivery from one of them ends the outage, since a receiver may
    #: refuse the jobs of a single database.
    databases: set[str] = field(default_factory=set)
    # The following fields describe the last attempt.
    job: int = 0
    database: str = ""
    why: str = ""
    trace_id: str | None = None


class FailureLog:
    """Sees the attempts of all databases, so a receiver's outage gets the same lines however many there are."""

    def __init__(self, *, quiet_s: float = _QUIET_S, remind_s: float = _REMIND_S) -> None:
        self._quiet_s, self._remind_s = quiet_s, remind_s
        self._delivered_s: dict[tuple[str, str], float] = {}
        self._outages: dict[str, _Outage] = {}
        self._of_endpoints = _Outage()
        self._endpoints: set[tuple[str, str]] = set()

    def ended(self, settlement: Settlement) -> None:
        """Records the outcome of an attempt, which may begin or end an outage of its destination."""
        name, database = settlement.job.destination, settlement.job.source
        if settlement.failure is not None:
            self._failed(settlement.job, settlement.failure)
        elif settlement.status == "done" and not is_endpoint(name):
            self._delivered_s[name, database] = time.monotonic()
            if name in self._outages and database in self._outages[name].databases:
                self._recovered(name, self._outages.pop(name))

    def _failed(self, job: Job, failure: Failure) -> None:
        name = job.destination
        if is_endpoint(name):
            self._endpoints.add((job.source, name))
            self._count(self._of_endpoints, -math.inf, self._log_endpoints)
            return
        outage = self._outages.setdefault(name, _Outage())
        outage.job, outage.database, outage.why = job.id, job.source, failure.detail
        outage.trace_id = failure.trace_id
        first_s = self._delivered_s.get((name, job.source), -math.inf) + self._quiet_s
        is_quiet = first_s <= time.monotonic()
        if is_quiet and outage.logged_s is None and outage.timer is not None:
            # The timer was set for a database whose other jobs are delivered, and this failure must not wait for it.
            outage.timer.cancel()
            outage.timer, outage.databases = None, set()
        if is_quiet or outage.logged_s is None:
            outage.databases.add(job.source)
        self._count(outage, first_s, lambda: self._log(name, outage))

    def _count(self, outage: _Outage, first_s: float, log: Callable[[], None]) -> None:
        """Counts an attempt, and has it logged as soon as a line is due."""
        outage.attempts += 1
        if outage.timer is not None:
            return

        def on_time() -> None:
            log()
            outage.timer, outage.logged_s = None, time.monotonic()

        wait_s = (first_s if outage.logged_s is None else outage.logged_s + self._remind_s) - time.monotonic()
        if wait_s > 0:
            outage.timer = asyncio.get_running_loop().call_later(wait_s, on_time)
        else:
            on_time()

    def _log(self, name: str, outage: _Outage) -> None:
        last = {"database": outage.database, "job": outage.job, "why": outage.why, "trace_id": outage.trace_id}
        if outage.logged_s is None:
            event(logging.WARNING, "destination_failing", fault=None, destination=name, **last)
        else:
            so_far = {"attempts": outage.attempts, "for_s": round(time.monotonic() - outage.began_s)}
            event(logging.WARNING, "destination_still_failing", fault=None, destination=name, **so_far, **last)

    def _recovered(self, name: str, outage: _Outage) -> None:
        if outage.timer is not None:
            outage.timer.cancel()
        if outage.logged_s is not None:
            for_s = round(time.monotonic() - outage.began_s)
            event(logging.INFO, "destination_recovered", destination=name, attempts=outage.attempts, for_s=for_s)

    def _log_endpoints(self) -> None:
        """Logs one line for the failed attempts of all endpoints, since the operator need not repair them."""
        attempts, endpoints = self._of_endpoints.attempts, len(self._endpoints)
        event(logging.INFO, "endpoint_attempts_failed", database="", attempts=attempts, endpoints=endpoints)
        self._of_endpoints.attempts, self._endpoints = 0, set()
