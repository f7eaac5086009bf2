"""The state machine that decides when a replica connects to a database and when it disconnects. No I/O.

| State    | Replica activity                    | Next state                                                       |
|----------|-------------------------------------|------------------------------------------------------------------|
| asleep   | Disconnected                        | queued when woken; due at visit time                             |
| refused  | Disconnected after a failure        | due after a delay                                                |
| due      | Waiting for a visit permit          | visiting                                                         |
| visiting | Checking for work                   | queued with work; asleep without; refused on failure             |
| queued   | Waiting for a wake permit           | opening                                                          |
| opening  | Opening the pool and rechecking     | awake with work; otherwise closing                               |
| awake    | Delivering                          | draining when idle, refused, stopping or at the end of its turn  |
| draining | Finishing requests and rechecking   | closing                                                          |
| closing  | Releasing the pool and permit       | As for visiting, or due without a response                       |
| ended    | No longer serving the database      | None                                                             |

A *work check* is the query that finds out whether a database has work. A *visit* is a brief connection to a sleeping
database to run that check. To visit a database or to keep it awake, the replica needs a *permit* from one of the
per-server semaphores in `server_limits`.

A database that never sleeps has an infinite `sleep_after_s`, and is treated as always having work. For such databases,
the permits only limit how many connect concurrently.

A wake request is recorded as a `WakeReason`, which stays pending until a work check *begins* after the request. An
application sends the request after its commit, so no job is missed: if the running check does not see the job, the
pending reason causes another check.
"""

import math
from collections.abc import Callable
from typing import Literal, NamedTuple

from relay.multidb.server_limits import ServerPermits, WakeReason
from relay.multidb.visit_schedule import Activity
from relay.rules.backoff import next_backoff_s

LifecycleState = Literal[
    "asleep", "refused", "due", "visiting", "queued", "opening", "awake", "draining", "closing", "ended"
]
UnservedReason = Literal["unreachable", "unusable", "duplicate", "no_room"]

#: Work that is due within this many seconds counts as due, since falling asleep and waking would take as long.
DUE_SOON_S = 1.0
#: How often to test whether an awake database can go to sleep (see `check`).
IDLE_POLL_S = 0.1
#: How often `should_abandon_check` is called while the replica waits for a database to respond.
LATE_POLL_S = 1.0
# How often to reread an awake database's identity, which changes when its server restarts.
_IDENTITY_INTERVAL_S = 60.0
_WORK_CHECK_INTERVAL_S = 0.5
# The backoff after a failure: the initial delay, and three caps that `fail` chooses from. Connection attempts are
# costly, because each one starts a serverless database, or takes one of a nearly full server's last connections.
_FIRST_BACKOFF_S, _SHORT_BACKOFF_S, _DEFAULT_BACKOFF_S, _LONG_BACKOFF_S = 0.25, 2.0, 5.0, 60.0


class WorkCheckResult(NamedTuple):
    """The result of checking a database for work."""

    #: The seconds until work is due, or infinity. Jobs that a destination cannot send soon do not count.
    due_in_s: float
    #: The seconds until the next visit (a brief connection that checks a sleeping database for work).
    visit_in_s: float
    #: Whether the database has jobs that their destination cannot send soon, for example during an outage.
    held: bool = False
    #: Whether maintenance is due, and whether another replica is connected and will do the maintenance.
    needs_maintenance: bool = False
    has_active_peer: bool = False


class DatabaseLoad(NamedTuple):
    """A replica's current activity in an awake database."""

    #: Whether the replica has claimed a job whose outcome is not written yet.
    has_jobs: bool = False
    #: When the replica last wrote an outcome, and when it last claimed a job that could be sent soon.
    settled_s: float = -math.inf
    last_progress_s: float = -math.inf
    #: Whether any destination is unable to send this database's jobs soon, and whether a claimed job is waiting for a
    #: slot. Both cost O(destinations), so they are evaluated only while another database is waiting to wake.
    has_blocked_destination: Callable[[], bool] = bool
    has_waiting: Callable[[], bool] = bool
    #: Whether the maintenance loops have nothing more to do for now.
    maintenance_done: bool = True
    #: Extra time that the database may stay awake while others wait, because its outcomes cannot be written yet.
    extension_s: float = 0.0


class DatabaseLifecycle:
    """The state machine of one database. `now_s` is monotonic time in seconds.

    A database is not reported as unreachable for the first `grace_s` seconds, because it may be a serverless database
    that is starting. Maintenance alone keeps a database awake for at most `maintenance_s`.
    """

    def __init__(
        self,
        name: str,
        server: ServerPermits,
        *,
        sleep_after_s: float,
        visit_s: float,
        grace_s: float,
        maintenance_s: float = math.inf,
    ) -> None:
        self.state: LifecycleState = "asleep"
        #: Why the database is not served. Cleared only when an attempt to use the database succeeds.
        self.unserved_reason: UnservedReason | None = None
        self.sleeps = sleep_after_s < math.inf
        self.stopped = False
        #: When to connect next, either to check the sleeping database for work or to retry after a failure.
        self.next_visit_at_s = -math.inf
        #: After this time, a check for work is overdue. For a sleeping database, it is when the next check is
        #: scheduled.
        self.checked_until_s = -math.inf
        self._name, self._server = name, server
        self._visit_s, self._grace_s, self._maintenance_s = visit_s, grace_s, maintenance_s
        # Why the database should wake. `_wake_reason` moves to `_check_reason` when a check for work begins.
        self._wake_reason = self._check_reason = WakeReason.NONE
        self._needs_recheck = False
        # The result of the latest check for work; None at first and after a failure or timeout. While it is None, the
        # database must pass a check on a temporary connection (a visit) before it can wake.
        self._last_result: WorkCheckResult | None = None
        self._has_just_responded = False
        self._failing_since_s: float | None = None
        self._has_failed = False
        self._backoff_s = 0.0
        self._failed_at_s = self._next_check_s = self._identified_s = -math.inf
        # `_activity` tracks any work. `_progress` ignores jobs that their destination cannot send soon.
        self._activity, self._progress = Activity(sleep_after_s), Activity(sleep_after_s)
        self._reason_after_drain = WakeReason.DUE

    # Events that can occur in any state

    def on_wake_request(self, now_s: float) -> None:
        """Records a wake request."""
        self._wake_reason, self.checked_until_s = WakeReason.REQUESTED, min(self.checked_until_s, now_s)

    def on_capacity(self) -> None:
        """Records that a destination that was blocking this database's jobs now has capacity for one."""
        self._wake_reason = min(self._wake_reason, WakeReason.BACKGROUND)

    def recheck(self, now_s: float) -> None:
        """Schedules a check for work because the last result may be stale. An awake database rereads its identity."""
        self._needs_recheck, self.checked_until_s = True, min(self.checked_until_s, now_s)

    def stop(self) -> None:
        """Starts shutting down. `advance` later returns "ended"."""
        self.stopped = True
        if self.state == "awake":
            self.state = "draining"

    def fail(
        self, now_s: float, reason: UnservedReason | None, jitter_fraction: float, *, may_be_starting: bool = False
    ) -> None:
        """Records a failed attempt to use the database, and schedules a retry with backoff.

        If `reason` is None, the database is not reported as unserved. `jitter_fraction` is a random number in [0, 1).
        """
        if self._failing_since_s is None or reason == "duplicate":
            self._failing_since_s = now_s
        in_grace = now_s - self._failing_since_s < self._grace_s
        if reason is not None and not (in_grace and may_be_starting):
            self.unserved_reason = reason
        max_backoff_s = _SHORT_BACKOFF_S if in_grace else _LONG_BACKOFF_S if self.sleeps else _DEFAULT_BACKOFF_S
        if reason == "no_room" and not (in_grace and may_be_starting):
            max_backoff_s = _LONG_BACKOFF_S
        self._backoff_s = next_backoff_s(self._backoff_s, _FIRST_BACKOFF_S, min(max_backoff_s, self._visit_s))
        delay_s = self._backoff_s * (1.0 + jitter_fraction) / 2
        self.checked_until_s = min(self.checked_until_s, now_s)
        if reason == "duplicate":
            # This database's jobs are sent under its other name, so do not report this name as overdue before its next
            # check.
            delay_s = self._visit_s if self.sleeps else _DEFAULT_BACKOFF_S
            self.checked_until_s, self._backoff_s = now_s + delay_s, 0.0
        self.next_visit_at_s, self._failed_at_s = now_s + delay_s, now_s
        self._check_reason, self._last_result, self._has_failed = WakeReason.NONE, None, True
        if self.state == "visiting":
            self.on_closed(now_s)
        elif self.state == "awake":
            self._drain(now_s)
        elif self.state == "opening":
            self.state = "closing"

    @property
    def may_have_work(self) -> bool:
        """Whether the database may have work. If so, a stopping replica sends a wake request so another takes over."""
        last = self._last_result
        expected = self._failing_since_s is not None if last is None else last.held or last.due_in_s < math.inf
        return expected or min(self._wake_reason, self._check_reason) <= WakeReason.DUE

    @property
    def is_quiescent(self) -> bool:
        """Whether the database sleeps, and nothing is about to wake it."""
        has_no_work = self._last_result is not None and self._last_result.due_in_s > DUE_SOON_S
        return (
            self.state == "asleep" and has_no_work and self._wake_reason is WakeReason.NONE and not self._needs_recheck
        )

    # While disconnected

    def advance(self, now_s: float) -> LifecycleState:
        """Moves to the next state if a timer, a reason to wake or a free permit allows it. Returns the new state."""
        if self.stopped:
            self._server.release(self._name, now_s)
            self.state = "ended"
        is_due = self._needs_recheck or now_s >= self._due_at_s
        if self.state == "asleep" and self._wake_reason is not WakeReason.NONE and self._last_result is not None:
            self.state = "queued"
        elif self.state in {"asleep", "refused"} and is_due:
            self.state = "due"
        if self.state == "due":
            permits = self._server.visits if self._failing_since_s is None else self._server.retries
            if permits.request(self._name, min(self._wake_reason, WakeReason.DUE), now_s):
                self.state = "visiting"
                self.begin_work_check(now_s)
        elif self.state == "queued":
            self._wake_reason = min(self._wake_reason, WakeReason.DUE if is_due else WakeReason.BACKGROUND)
            if self._server.awake.request(self._name, self._wake_reason, now_s):
                self.state = "opening"
                self.begin_work_check(now_s)
        return self.state

    @property
    def _due_at_s(self) -> float:
        """When the next visit or retry is due.

        A wake request shortens the backoff after a failure, but only to `_SHORT_BACKOFF_S`, so that frequent requests
        cannot flood the database with connection attempts.
        """
        was_requested = self.state == "refused" and self._wake_reason is WakeReason.REQUESTED
        return (
            min(self.next_visit_at_s, self._failed_at_s + _SHORT_BACKOFF_S) if was_requested else self.next_visit_at_s
        )

    def wait_s(self, now_s: float) -> float:
        """Returns how long the caller may sleep before the state needs attention, unless an event comes first."""
        if self.state == "awake":
            return IDLE_POLL_S if self.sleeps else self._identified_s + _IDENTITY_INTERVAL_S - now_s
        has_timer = self.state in {"asleep", "refused"} or (
            self.state == "queued" and self._wake_reason is WakeReason.BACKGROUND
        )
        return self._due_at_s - now_s if has_timer else math.inf

    # Work checks

    def begin_work_check(self, now_s: float) -> None:
        """Records that a work check is about to run. The check covers all wake requests received so far."""
        self._check_reason, self._wake_reason, self._needs_recheck = (
            min(self._check_reason, self._wake_reason),
            WakeReason.NONE,
            False,
        )
        self._identified_s = now_s
        if self.state == "draining":
            self._server.awake.mark_leaving(self._name, now_s)

    def should_abandon_check(self, now_s: float) -> bool:
        """Whether to cancel a slow check for work, because it keeps other databases on the server from waking.

        A database that never sleeps releases its semaphore permit instead, and its check continues.
        """
        if not self.sleeps:
            self._server.release(self._name, now_s)
            return False
        return self.state == "opening" and not self._has_just_responded and self._server.awake.has_waiters(now_s)

    def on_visited(self, now_s: float, work: WorkCheckResult) -> None:
        """Records the result of checking a sleeping database, and queues the database for waking if it has work."""
        self._record_result(now_s, work)
        self.on_closed(now_s)
        self._has_just_responded = self.state == "queued"

    def should_wake(self, now_s: float, work: WorkCheckResult) -> bool:
        """Records the check for work that ran in the "opening" state, and returns whether the database should wake.

        If it returns True, the caller must call `on_opened` or `fail`.
        """
        # After a wake request, wake for maintenance even if another replica would do it. Wake requests tend to repeat,
        # and each would need a new connection if this replica stayed disconnected.
        wants_maintenance = work.needs_maintenance and (
            self._check_reason is WakeReason.REQUESTED or not work.has_active_peer
        )
        may_maintain = self._check_reason is WakeReason.BACKGROUND or not self._server.awake.has_urgent_waiters(now_s)
        if work.due_in_s <= DUE_SOON_S or (wants_maintenance and may_maintain):
            self._last_result, self._has_just_responded = work, True
            return True
        self._record_result(now_s, work)
        self.state = "closing"
        return False

    def on_drained(self, now_s: float, work: WorkCheckResult) -> None:
        """Records the last check for work before sleep. All outcomes are written by then, so it sees every retry."""
        if work.due_in_s <= 0:
            self._wake_reason = min(self._wake_reason, self._check_reason, self._reason_after_drain)
        self._schedule_visit(now_s, work)
        self.state = "closing"

    def on_closed(self, now_s: float) -> None:
        """Records that all connections to the database are closed, and releases its permit."""
        if self.state == "opening":
            # The check for work was abandoned as too slow. It must succeed on a temporary connection before the next
            # attempt to wake.
            self._wake_reason, self._check_reason = min(self._wake_reason, self._check_reason), WakeReason.NONE
            self._last_result, self._needs_recheck = None, True
        self._server.release(self._name, now_s)
        has_failed, self._has_failed, self._has_just_responded = self._has_failed, False, False
        if has_failed:
            self.state = "refused"
        elif self._last_result is None:
            self.state = "due"
        elif self._wake_reason is not WakeReason.NONE:
            self.state = "queued"
        else:
            self.state = "asleep"
            self._clear_failure()

    def _record_result(self, now_s: float, work: WorkCheckResult) -> None:
        if work.due_in_s <= DUE_SOON_S:
            self._wake_reason = min(self._wake_reason, self._check_reason, WakeReason.DUE)
        elif work.needs_maintenance and not work.has_active_peer:
            self._wake_reason = min(self._wake_reason, WakeReason.BACKGROUND)
        self._schedule_visit(now_s, work)

    def _schedule_visit(self, now_s: float, work: WorkCheckResult) -> None:
        self._last_result, self._check_reason, self.next_visit_at_s = work, WakeReason.NONE, now_s + work.visit_in_s
        # A database may pass every check for work but fail whenever it wakes. It must still be reported as overdue, so
        # `checked_until_s` advances only if no due work is left waiting.
        if self._wake_reason is WakeReason.NONE or (
            self._wake_reason is WakeReason.BACKGROUND and self._failing_since_s is None
        ):
            self.checked_until_s = self.next_visit_at_s
        else:
            self.checked_until_s = min(self.checked_until_s, now_s)

    def _clear_failure(self) -> None:
        self.unserved_reason, self._failing_since_s, self._backoff_s = None, None, 0.0

    # While awake

    def on_opened(self, now_s: float) -> None:
        """Records that the database's `Outbox` has been created, which makes the database awake."""
        self.state = "draining" if self.stopped else "awake"
        self._last_result, self._check_reason, self._reason_after_drain = (
            WorkCheckResult(0.0, 0.0),
            WakeReason.NONE,
            WakeReason.DUE,
        )
        self.checked_until_s = min(self.checked_until_s, now_s)
        self._activity.record(now_s)
        self._progress.record(now_s)
        self._clear_failure()
        if not self.sleeps:
            self._server.release(self._name, now_s)

    def needs_identity(self, now_s: float) -> bool:
        """Whether it is time to reread the database's identity. Returning True restarts the interval."""
        if needed := self._needs_recheck or now_s - self._identified_s >= _IDENTITY_INTERVAL_S:
            self._needs_recheck, self._identified_s = False, now_s
        return needed

    def on_identity_failed(self, now_s: float) -> None:
        """Schedules a retry of the identity read. The database stays awake, since it may have unwritten outcomes."""
        self._identified_s = now_s + _DEFAULT_BACKOFF_S - _IDENTITY_INTERVAL_S

    def check(self, now_s: float, load: DatabaseLoad) -> bool:
        """Returns whether the caller should check the awake database for work and then call `on_checked`.

        Starts draining instead if the database must disconnect so that another can wake.
        """
        if self._server.awake.should_preempt(self._name, now_s, extension_s=load.extension_s):
            self._drain(now_s)
            return False
        self._activity.record(now_s if self._wake_reason is WakeReason.REQUESTED or load.has_jobs else load.settled_s)
        self._progress.record(load.last_progress_s)
        # The wake reason can be cleared: an awake database claims jobs anyway, and is checked again before it sleeps.
        self._wake_reason = WakeReason.NONE
        return now_s >= self._next_check_s and (self._is_idle(now_s, load) or self._should_yield(now_s, load))

    def on_checked(self, now_s: float, work: WorkCheckResult, load: DatabaseLoad) -> bool:
        """Handles the result of the query that `check` requested; may start draining. Returns whether there is work."""
        has_waiters = self._server.awake.has_waiters(now_s)
        if work.due_in_s <= (DUE_SOON_S if has_waiters else max(DUE_SOON_S, self._activity.sleep_after_s)):
            self._activity.record(now_s)
            self._progress.record(now_s)
            return True
        if self.state != "awake":
            return False
        if self._wake_reason is not WakeReason.REQUESTED and not load.has_jobs and self._is_idle(now_s, load):
            self._drain(now_s)
        elif self._should_yield(now_s, load) and (work.held or load.has_waiting()):
            # `_drain` tells waiting databases that a permit is about to be freed. Call it only if there are no jobs,
            # because a request in flight may hang.
            self.state, self._reason_after_drain = "draining", WakeReason.BACKGROUND
            if not load.has_jobs:
                self._drain(now_s)
        elif not self._is_idle(now_s, load):
            self._next_check_s = now_s + _WORK_CHECK_INTERVAL_S
        return False

    @property
    def needs_final_check(self) -> bool:
        """Whether a final check for work must run at the end of the "draining" state."""
        return self.state == "draining" and not (self.stopped or self._has_failed)

    def _is_idle(self, now_s: float, load: DatabaseLoad) -> bool:
        maintenance_done = load.maintenance_done or self._activity.idle_s(now_s) >= self._maintenance_s
        return maintenance_done and self._activity.is_idle(now_s, has_waiters=self._server.awake.has_waiters(now_s))

    def _should_yield(self, now_s: float, load: DatabaseLoad) -> bool:
        """Whether the database seems stalled on a blocked destination, while other databases are waiting to wake."""
        is_stalled = not load.extension_s and self._progress.is_idle(now_s, has_waiters=True)
        return is_stalled and self._server.awake.has_urgent_waiters(now_s) and load.has_blocked_destination()

    def _drain(self, now_s: float) -> None:
        self.state = "draining"
        self._server.awake.mark_leaving(self._name, now_s)
