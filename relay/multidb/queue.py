"""The in-memory job queue of a configured destination. Jobs from all databases share its concurrency limit."""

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
    """A breaker log that also reports when one database's jobs keep failing while another's are delivered."""

    def __init__(self, destination: str) -> None:
        super().__init__(destination)
        # `_errors` counts each database's consecutive errors. `_failing_alone` contains the databases that were still
        # failing when a job from another database was delivered.
        self._errors: dict[str, int] = {}
        self._failing_alone: set[str] = set()
        self._logged: set[str] = set()

    def record(self, flow: FlowControl, result: AttemptResult, now_s: float) -> None:
        """Logs any state change caused by an attempt whose result `flow` has just recorded."""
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
        self._failing_alone.discard(database)
        self._logged.discard(database)

    def _on_success(self, database: str) -> None:
        if database in self._logged:
            event(logging.INFO, "database_breaker_closed", database=database, destination=self._destination)
        self.forget(database)
        self._failing_alone.update(self._errors)

    def _on_error(self, database: str, failure: AttemptError | None) -> None:
        errors = self._errors[database] = self._errors.get(database, 0) + 1
        if errors >= FAILURES_TO_OPEN and database in self._failing_alone and database not in self._logged:
            self._logged.add(database)
            reason, trace_id = (failure.detail, failure.trace_id) if failure else (None, None)
            event(
                logging.WARNING,
                "database_breaker_opened",
                database=database,
                destination=self._destination,
                trace_id=trace_id,
                why=reason,
            )


class SharedQueue(DestinationQueue):
    """A destination queue that also reports whether a database should claim more jobs or may sleep.

    `on_hold` is called with a database's name when one of its jobs receives a long Retry-After that must be stored.
    """

    def __init__(self, destination: Destination, *, on_hold: Callable[[str], None] = lambda _database: None) -> None:
        self._on_hold = on_hold
        self._probes = Counter[str]()
        self._database_log = _DatabaseLog(destination.name)
        super().__init__(destination, breaker_log=self._database_log)

    def on_probe(self, job: Job, now_s: float) -> None:
        """Counts the circuit breaker probes that each database has sent since the last success."""
        if self.flow.save(now_s).probes == 1:
            self._probes.clear()
        self._probes[job.database_name] += 1

    def adjust_probe_capacity(self, database: str, capacity: Capacity, now_s: float) -> Capacity:
        """Makes each database's circuit breaker probes alternate between its newest and its oldest job.

        The databases also take turns probing. If they shared one probe counter, then with an even number of databases,
        each would always send only its newest or only its oldest job.
        """
        if not capacity.retries or self.flow.state(now_s) == "closed":
            return capacity
        saved, other_probes = self.flow.save(now_s), self._probes.total() - self._probes[database]
        if not (saved.has_opened and saved.probes):
            return capacity
        return capacity._replace(newest_within_s=0.0 if (saved.probes - other_probes) % 2 else math.inf)

    def is_probed_by_others(self, database_name: str) -> bool:
        """Whether other databases have sent probes since the breaker opened."""
        return self._probes.total() > self._probes[database_name]

    def on_retry_after(self, job: Job, wait_s: float) -> None:
        """Stores a long Retry-After immediately, because the replica may be killed before its next heartbeat."""
        if wait_s > LONG_HOLD_S:
            self._on_hold(job.database_name)

    def has_waiting(self, database: str) -> bool:
        """Whether a claimed job of a database has not started yet."""
        return any(job.database_name == database for job in (*self.waiting, *self.awaiting_check.values()))

    @property
    def databases(self) -> set[str]:
        """The databases that have a request in flight or a queued job."""
        return {database for _, _, database in self.open_requests} | {job.database_name for job in self.waiting}

    def forget(self, database: str) -> None:
        """Discards the failure history of a database that was removed from the list."""
        self.failure_detector.by_database.pop(database, None)
        self._database_log.forget(database)

    def would_block(self, now_s: float, *, retry: bool) -> bool:
        """Whether one more job would face a long wait, because of flow control or the connection budget."""
        backlog = self.has_backlog or (retry and self.has_retry_backlog)
        return self.allocation.is_waiting or self.flow.would_block(now_s, retry=retry, backlog=backlog)

    def capacity_ahead(self, now_s: float, regular: Capacity) -> Capacity:
        """Returns how many prioritized jobs may be claimed, which is at least `regular`.

        Prioritized jobs may overfill the queue by up to the prefetch size.
        """
        prefetch = self._prefetch(now_s)
        jobs = max(regular.jobs, min(prefetch, prefetch + self.free_capacity(now_s)))
        return Capacity(jobs, max(regular.retries, min(jobs, self._retry_capacity(now_s, prefetch))))

    def free_capacity(self, now_s: float) -> int:
        """Returns how many more jobs can be started or queued. The result is negative if too many were claimed."""
        return self.flow.free(now_s) + self._prefetch(now_s) - self._queued(now_s)

    def has_retry_capacity(self, now_s: float) -> bool:
        """Whether a retry may be claimed."""
        return self.free_capacity(now_s) > 0 and self._retry_capacity(now_s, self._prefetch(now_s)) > 0

    def wants_claim(self, now_s: float) -> bool:
        """Whether enough capacity is free to justify a claim query: more than half of the prefetch size."""
        return self.free_capacity(now_s) > self._prefetch(now_s) // 2

    def set_backlog(self, *, backlog: bool, retry_backlog: bool) -> None:
        """Records whether any database has unclaimed due jobs, and allows `request_claim` to trigger another claim."""
        self.has_backlog, self.has_retry_backlog, self._claim_asked = backlog, retry_backlog, False
