"""The queue of a configured destination, whose slots the jobs of all databases share."""

import logging
import math
from collections import Counter
from collections.abc import Callable

from relay.engine.dispatch.queue import BreakerLog, DestinationQueue
from relay.engine.flow.breaker import FAILURES_TO_OPEN
from relay.engine.flow.flow_control import FlowControl
from relay.model.claim import Capacity
from relay.model.delivery import AttemptError, AttemptResult, Job
from relay.model.destination import Destination
from relay.model.flow import LONG_HOLD_S
from relay.telemetry import event


class _DatabaseLog(BreakerLog):
    """Also logs when the jobs of one database keep failing, while those of another are delivered."""

    def __init__(self, destination: str) -> None:
        super().__init__(destination)
        # The consecutive errors of each database, and the failing databases during whose errors another has had a
        # success.
        self._errors: dict[str, int] = {}
        self._passed: set[str] = set()
        self._logged: set[str] = set()

    def record(self, flow: FlowControl, result: AttemptResult, now_s: float) -> None:
        """Logs what has changed with an attempt that `flow` has just finished."""
        super().record(flow, result, now_s)
        database = result.settlement.job.database_name
        if result.signal == "healthy":
            self._on_success(database)
        elif result.signal == "server_error":
            self._on_error(database, result.settlement.failure)
        self.awaits_success |= bool(self._errors)

    def forget(self, database: str) -> None:
        """Forgets the errors of a database."""
        self._errors.pop(database, None)
        self._passed.discard(database)
        self._logged.discard(database)

    def _on_success(self, database: str) -> None:
        if database in self._logged:
            event(logging.INFO, "database_breaker_closed", database=database, destination=self._destination)
        self.forget(database)
        self._passed.update(self._errors)

    def _on_error(self, database: str, failure: AttemptError | None) -> None:
        errors = self._errors[database] = self._errors.get(database, 0) + 1
        if errors >= FAILURES_TO_OPEN and database in self._passed and database not in self._logged:
            self._logged.add(database)
            why, trace_id = (failure.detail, failure.trace_id) if failure else (None, None)
            event(
                logging.WARNING,
                "database_breaker_opened",
                database=database,
                destination=self._destination,
                trace_id=trace_id,
                why=why,
            )


class SharedQueue(DestinationQueue):
    """A queue that also tells the databases whether a claim is worthwhile, and whether they may sleep.

    `on_wait` is called with the database whose job has got a Retry-After that has to be stored.
    """

    def __init__(self, destination: Destination, *, on_hold: Callable[[str], None] = lambda _database: None) -> None:
        self._on_wait = on_hold
        self._probes = Counter[str]()
        self._database_log = _DatabaseLog(destination.name)
        super().__init__(destination, breaker_log=self._database_log)

    def on_probe(self, job: Job, now_s: float) -> None:
        """Counts the probes of each database since the last success."""
        if self.flow.save(now_s).probes == 1:
            self._probes.clear()
        self._probes[job.database_name] += 1

    def adjust_probe_capacity(self, database: str, capacity: Capacity, now_s: float) -> Capacity:
        """Lets the probes of each database alternate between its newest and its oldest job.

        The databases take turns too, so with an even number of them, each would otherwise always send the same kind.
        """
        if not capacity.retries or self.flow.state(now_s) == "closed":
            return capacity
        saved, of_others = self.flow.save(now_s), self._probes.total() - self._probes[database]
        if not (saved.has_opened and saved.probes):
            return capacity
        return capacity._replace(newest_within_s=0.0 if (saved.probes - of_others) % 2 else math.inf)

    def is_probed_by_others(self, database_name: str) -> bool:
        """Whether other databases have sent probes since the breaker opened."""
        return self._probes.total() > self._probes[database_name]

    def on_retry_after(self, job: Job, wait_s: float) -> None:
        """Has a long wait stored at once, since the replica may be killed before its next heartbeat."""
        if wait_s > LONG_HOLD_S:
            self._on_wait(job.database_name)

    def has_waiting(self, database: str) -> bool:
        """Whether a claimed job of a database has not started yet."""
        return any(job.database_name == database for job in (*self.waiting, *self.awaiting_check.values()))

    @property
    def databases(self) -> set[str]:
        """The databases that have an open request, or a job that waits for one."""
        return {database for _, _, database in self.open_requests} | {job.database_name for job in self.waiting}

    def forget(self, database: str) -> None:
        """Forgets the attempts of a database that has left the list."""
        self.failure_detector.by_database.pop(database, None)
        self._database_log.forget(database)

    def would_block(self, now_s: float, *, retry: bool) -> bool:
        """Whether a further job would have to wait for long, for flow control or for the connection budget."""
        backlog = self.has_backlog or (retry and self.has_retry_backlog)
        return self.allocation.is_waiting or self.flow.would_block(now_s, retry=retry, backlog=backlog)

    def capacity_ahead(self, now_s: float, usual: Capacity) -> Capacity:
        """How many jobs may be claimed for `put_prioritized`: up to a second prefetch, and at least `usual`."""
        prefetch = self._prefetch(now_s)
        jobs = max(usual.jobs, min(prefetch, prefetch + self.free_capacity(now_s)))
        return Capacity(jobs, max(usual.retries, min(jobs, self._retry_capacity(now_s, prefetch))))

    def free_capacity(self, now_s: float) -> int:
        """How many more jobs may wait or start; negative if too many were claimed."""
        return self.flow.free(now_s) + self._prefetch(now_s) - self._queued(now_s)

    def has_retry_capacity(self, now_s: float) -> bool:
        """Whether a retry may be claimed."""
        return self.free_capacity(now_s) > 0 and self._retry_capacity(now_s, self._prefetch(now_s)) > 0

    def wants_claim(self, now_s: float) -> bool:
        """Whether a claim is worth its statement: it may bring jobs, and half of those claimed ahead have started."""
        return self.free_capacity(now_s) > self._prefetch(now_s) // 2

    def set_backlog(self, *, backlog: bool, retry_backlog: bool) -> None:
        """Records whether any database has more due jobs, and lets `request_claim` ask again."""
        self.has_backlog, self.has_retry_backlog, self._claim_asked = backlog, retry_backlog, False
