"""When a replica is connected to a database: one state machine, for the database's whole time in the list.

docs/design/databases.md has the table of its states and transitions.

A *visit* is a short connection that asks a sleeping database whether it has work. That query is the *question*, and
`WorkCheckResult` is its answer. To visit a database or to keep it awake, the replica needs a permit from `server_limits`. A *turn*
is the time for which a database is awake.

A database that never sleeps has an infinite `sleep_after_s`, and always has work. For such databases, the permits only
limit how many connect at a time.

A wake request is recorded as a `WakeReason`, which stays until a question *begins* after it. An application sends the request
after its commit, so either the question under way sees the job, or the need causes another question.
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
#: How often `check` is called while a database that may sleep is awake.
IDLE_POLL_S = 0.1
#: How often `should_abandon_check` is called while a database has not answered.
LATE_POLL_S = 1.0
# How often an awake database is asked for its identity, which changes when its server restarts.
_IDENTITY_S = 60.0
_ASK_AGAIN_S = 0.5
# The pauses after failures. Each try starts a serverless database, or takes one of a full server's last connections.
_FIRST_PAUSE_S, _SHORT_PAUSE_S, _USUAL_PAUSE_S, _LONG_PAUSE_S = 0.25, 2.0, 5.0, 60.0


class WorkCheckResult(NamedTuple):
    """A database's answer to the question for work."""

    #: The seconds until there is work that no destination holds back; infinite without any.
    due_in_s: float
    #: The seconds until the next visit.
    visit_in_s: float
    #: Whether it has jobs that a destination holds back.
    held: bool = False
    #: `untidy` says that maintenance is due, and `attended` that another replica is connected and will do it.
    needs_maintenance: bool = False
    has_active_peer: bool = False


class DatabaseLoad(NamedTuple):
    """What a replica is doing in a database that is awake."""

    #: Whether it has claimed a job whose outcome is not written yet.
    has_jobs: bool = False
    #: When it last wrote an outcome, and when it last got a job that no destination holds back.
    settled_s: float = -math.inf
    last_progress_s: float = -math.inf
    #: Whether any destination would hold back a job of this database, and whether a claimed one waits for a slot.
    #: Both take time in proportion to the destinations, so they are asked only while another database waits.
    is_held_back: Callable[[], bool] = bool
    has_waiting: Callable[[], bool] = bool
    #: Whether maintenance has done what it can for now.
    maintenance_done: bool = True
    #: How much longer its turn may last, because an outcome cannot be written now.
    extension_s: float = 0.0


class DatabaseLifecycle:
    """The state machine of one database. `now_s` is any monotonic clock in seconds, and never decreases.

    For `grace_s` seconds, a database that does not answer may be starting, as a serverless one does. Maintenance
    alone keeps it awake for at most `maintenance_s`.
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
        #: Why the database is not served. It stays through further tries, until one succeeds.
        self.unserved_reason: UnservedReason | None = None
        self.sleeps = sleep_after_s < math.inf
        self.stopped = False
        #: When the next visit, or the next try after a failure, is due.
        self.next_visit_at_s = -math.inf
        #: The time up to which no check for work is overdue. While the database sleeps, it is that of the next visit.
        self.checked_until_s = -math.inf
        self._name, self._server = name, server
        self._visit_s, self._grace_s, self._maintenance_s = visit_s, grace_s, maintenance_s
        # The need that no question has begun to serve, and that of the question under way.
        self._need = self._asking = WakeReason.NONE
        self._needs_recheck = False
        # The answer since the pool was last closed or failed. Without any so far, a need causes a visit.
        self._answer: WorkCheckResult | None = None
        self._has_just_answered = False
        self._failing_since_s: float | None = None
        self._has_failed = False
        self._pause_s = 0.0
        self._paused_s = self._next_question_s = self._identified_s = -math.inf
        # When the database last had any work, and when it last had work that no destination holds back.
        self._activity, self._advance = Activity(sleep_after_s), Activity(sleep_after_s)
        self._need_after_turn = WakeReason.DUE

    # Events that may come in any state

    def on_wake_request(self, now_s: float) -> None:
        """Records a wake request."""
        self._need, self.checked_until_s = WakeReason.REQUESTED, min(self.checked_until_s, now_s)

    def on_capacity(self) -> None:
        """Records that a destination which has held back jobs of this database now has room for one."""
        self._need = min(self._need, WakeReason.BACKGROUND)

    def recheck(self, now_s: float) -> None:
        """Makes a visit due, since the last answer may no longer hold. An awake database is asked for its identity."""
        self._needs_recheck, self.checked_until_s = True, min(self.checked_until_s, now_s)

    def stop(self) -> None:
        """Begins the stop, after which `advance` reaches the state ended."""
        self.stopped = True
        if self.state == "awake":
            self.state = "draining"

    def fail(
        self, now_s: float, reason: UnservedReason | None, jitter_fraction: float, *, may_be_starting: bool = False
    ) -> None:
        """Ends a try to use the database. Without a `refusal`, it is only tried again.

        `rng` (0 <= rng < 1) feeds the jitter of the pause.
        """
        if self._failing_since_s is None or reason == "duplicate":
            self._failing_since_s = now_s
        in_grace = now_s - self._failing_since_s < self._grace_s
        if reason is not None and not (in_grace and may_be_starting):
            self.unserved_reason = reason
        longest_s = _SHORT_PAUSE_S if in_grace else _LONG_PAUSE_S if self.sleeps else _USUAL_PAUSE_S
        if reason == "no_room" and not (in_grace and may_be_starting):
            longest_s = _LONG_PAUSE_S
        self._pause_s = next_backoff_s(self._pause_s, _FIRST_PAUSE_S, min(longest_s, self._visit_s))
        pause_s = self._pause_s * (1.0 + jitter_fraction) / 2
        self.checked_until_s = min(self.checked_until_s, now_s)
        if reason == "duplicate":
            # Its jobs are sent under the other name, so it is not overdue before it is judged again.
            pause_s = self._visit_s if self.sleeps else _USUAL_PAUSE_S
            self.checked_until_s, self._pause_s = now_s + pause_s, 0.0
        self.next_visit_at_s, self._paused_s = now_s + pause_s, now_s
        self._asking, self._answer, self._has_failed = WakeReason.NONE, None, True
        if self.state == "visiting":
            self.on_closed(now_s)
        elif self.state == "awake":
            self._drain(now_s)
        elif self.state == "opening":
            self.state = "closing"

    @property
    def may_have_work(self) -> bool:
        """Whether the database has or may have work, so that a stopping replica should wake another for it."""
        last = self._answer
        expected = self._failing_since_s is not None if last is None else last.held or last.due_in_s < math.inf
        return expected or min(self._need, self._asking) <= WakeReason.DUE

    @property
    def is_quiescent(self) -> bool:
        """Whether the database sleeps, and nothing is about to wake it."""
        has_none = self._answer is not None and self._answer.due_in_s > DUE_SOON_S
        return self.state == "asleep" and has_none and self._need is WakeReason.NONE and not self._needs_recheck

    # Without a connection

    def advance(self, now_s: float) -> LifecycleState:
        """Makes the transitions that time, a need or a free permit allows, and returns the state."""
        if self.stopped:
            self._server.release(self._name, now_s)
            self.state = "ended"
        is_time = self._needs_recheck or now_s >= self._time_s
        if self.state == "asleep" and self._need is not WakeReason.NONE and self._answer is not None:
            self.state = "queued"
        elif self.state in {"asleep", "refused"} and is_time:
            self.state = "due"
        if self.state == "due":
            permits = self._server.visits if self._failing_since_s is None else self._server.retries
            if permits.request(self._name, min(self._need, WakeReason.DUE), now_s):
                self.state = "visiting"
                self.begin_work_check(now_s)
        elif self.state == "queued":
            self._need = min(self._need, WakeReason.DUE if is_time else WakeReason.BACKGROUND)
            if self._server.awake.request(self._name, self._need, now_s):
                self.state = "opening"
                self.begin_work_check(now_s)
        return self.state

    @property
    def _time_s(self) -> float:
        """When the next visit or try is due.

        A wake request shortens the pause after a failure, but only to `_SHORT_PAUSE_S`, so that many requests do not
        keep the database busy.
        """
        asked = self.state == "refused" and self._need is WakeReason.REQUESTED
        return min(self.next_visit_at_s, self._paused_s + _SHORT_PAUSE_S) if asked else self.next_visit_at_s

    def wait_s(self, now_s: float) -> float:
        """The seconds for which the caller may wait, unless an event comes first."""
        if self.state == "awake":
            return IDLE_POLL_S if self.sleeps else self._identified_s + _IDENTITY_S - now_s
        has_timer = self.state in {"asleep", "refused"} or (
            self.state == "queued" and self._need is WakeReason.BACKGROUND
        )
        return self._time_s - now_s if has_timer else math.inf

    # Questions for work

    def begin_work_check(self, now_s: float) -> None:
        """Records that a question for work is about to be sent."""
        self._asking, self._need, self._needs_recheck = min(self._asking, self._need), WakeReason.NONE, False
        self._identified_s = now_s
        if self.state == "draining":
            self._server.awake.mark_leaving(self._name, now_s)

    def should_abandon_check(self, now_s: float) -> bool:
        """Whether to give up a question that has no answer yet, because other databases wait for the permit."""
        if not self.sleeps:
            self._server.release(self._name, now_s)
            return False
        return self.state == "opening" and not self._has_just_answered and self._server.awake.has_waiters(now_s)

    def on_visited(self, now_s: float, work: WorkCheckResult) -> None:
        """Records the answer of a visit, and queues the database for waking if it has work."""
        self._keep_need(now_s, work)
        self.on_closed(now_s)
        self._has_just_answered = self.state == "queued"

    def should_wake(self, now_s: float, work: WorkCheckResult) -> bool:
        """Records the answer in the state opening, and returns whether the database should wake.

        After True, the caller must call `opened` or `fail`.
        """
        # Wake requests tend to repeat, and each would need a new connection if the database were left to another
        # replica.
        untidy = work.needs_maintenance and (self._asking is WakeReason.REQUESTED or not work.has_active_peer)
        may_maintain = self._asking is WakeReason.BACKGROUND or not self._server.awake.has_urgent_waiters(now_s)
        if work.due_in_s <= DUE_SOON_S or (untidy and may_maintain):
            self._answer, self._has_just_answered = work, True
            return True
        self._keep_need(now_s, work)
        self.state = "closing"
        return False

    def on_drained(self, now_s: float, work: WorkCheckResult) -> None:
        """Records the last answer before the database sleeps. It follows the last settle, so it sees every retry."""
        if work.due_in_s <= 0:
            self._need = min(self._need, self._asking, self._need_after_turn)
        self._plan(now_s, work)
        self.state = "closing"

    def on_closed(self, now_s: float) -> None:
        """Records that no connection is left."""
        if self.state == "opening":
            # The database did not answer in time, so it waits for a permit again only after a visit has succeeded.
            self._need, self._asking = min(self._need, self._asking), WakeReason.NONE
            self._answer, self._needs_recheck = None, True
        self._server.release(self._name, now_s)
        has_failed, self._has_failed, self._has_just_answered = self._has_failed, False, False
        if has_failed:
            self.state = "refused"
        elif self._answer is None:
            self.state = "due"
        elif self._need is not WakeReason.NONE:
            self.state = "queued"
        else:
            self.state = "asleep"
            self._recover()

    def _keep_need(self, now_s: float, work: WorkCheckResult) -> None:
        if work.due_in_s <= DUE_SOON_S:
            self._need = min(self._need, self._asking, WakeReason.DUE)
        elif work.needs_maintenance and not work.has_active_peer:
            self._need = min(self._need, WakeReason.BACKGROUND)
        self._plan(now_s, work)

    def _plan(self, now_s: float, work: WorkCheckResult) -> None:
        self._answer, self._asking, self.next_visit_at_s = work, WakeReason.NONE, now_s + work.visit_in_s
        # A database that is refused only when it wakes still answers visits. It must count as overdue all the same.
        if self._need is WakeReason.NONE or (self._need is WakeReason.BACKGROUND and self._failing_since_s is None):
            self.checked_until_s = self.next_visit_at_s
        else:
            self.checked_until_s = min(self.checked_until_s, now_s)

    def _recover(self) -> None:
        self.unserved_reason, self._failing_since_s, self._pause_s = None, None, 0.0

    # While it is awake

    def on_opened(self, now_s: float) -> None:
        """Records that the outbox is built, so that the database is awake."""
        self.state = "draining" if self.stopped else "awake"
        self._answer, self._asking, self._need_after_turn = WorkCheckResult(0.0, 0.0), WakeReason.NONE, WakeReason.DUE
        self.checked_until_s = min(self.checked_until_s, now_s)
        self._activity.record(now_s)
        self._advance.record(now_s)
        self._recover()
        if not self.sleeps:
            self._server.release(self._name, now_s)

    def needs_identity(self, now_s: float) -> bool:
        """Whether to read the database's identity now. After True, the next time counts from this call."""
        if needed := self._needs_recheck or now_s - self._identified_s >= _IDENTITY_S:
            self._needs_recheck, self._identified_s = False, now_s
        return needed

    def on_identity_failed(self, now_s: float) -> None:
        """Records that the identity could not be read. The database stays awake, since outcomes may wait."""
        self._identified_s = now_s + _USUAL_PAUSE_S - _IDENTITY_S

    def check(self, now_s: float, load: DatabaseLoad) -> bool:
        """Ends the turn if it is over. Returns whether to ask for work, and to pass the answer to `checked`."""
        if self._server.awake.should_preempt(self._name, now_s, extension_s=load.extension_s):
            self._drain(now_s)
            return False
        self._activity.record(now_s if self._need is WakeReason.REQUESTED or load.has_jobs else load.settled_s)
        self._advance.record(load.last_progress_s)
        # The claims of an awake database serve the need, and a last question follows before it sleeps.
        self._need = WakeReason.NONE
        return now_s >= self._next_question_s and (self._is_idle(now_s, load) or self._should_yield(now_s, load))

    def on_checked(self, now_s: float, work: WorkCheckResult, load: DatabaseLoad) -> bool:
        """Records the answer that `check` has asked for, and may end the turn. Returns whether there is work."""
        wanted = self._server.awake.has_waiters(now_s)
        if work.due_in_s <= (DUE_SOON_S if wanted else max(DUE_SOON_S, self._activity.sleep_after_s)):
            self._activity.record(now_s)
            self._advance.record(now_s)
            return True
        if self.state != "awake":
            return False
        if self._need is not WakeReason.REQUESTED and not load.has_jobs and self._is_idle(now_s, load):
            self._drain(now_s)
        elif self._should_yield(now_s, load) and (work.held or load.has_waiting()):
            # An open request may hang, so the waiting databases cannot count on this permit yet.
            self.state, self._need_after_turn = "draining", WakeReason.BACKGROUND
            if not load.has_jobs:
                self._drain(now_s)
        elif not self._is_idle(now_s, load):
            self._next_question_s = now_s + _ASK_AGAIN_S
        return False

    @property
    def needs_final_check(self) -> bool:
        """Whether the state draining ends with a question for work."""
        return self.state == "draining" and not (self.stopped or self._has_failed)

    def _is_idle(self, now_s: float, load: DatabaseLoad) -> bool:
        maintenance_done = load.maintenance_done or self._activity.idle_s(now_s) >= self._maintenance_s
        return maintenance_done and self._activity.is_idle(now_s, has_waiters=self._server.awake.has_waiters(now_s))

    def _should_yield(self, now_s: float, load: DatabaseLoad) -> bool:
        """Whether the database may only be waiting for a destination, while another database could send."""
        stalls = not load.extension_s and self._advance.is_idle(now_s, has_waiters=True)
        return stalls and self._server.awake.has_urgent_waiters(now_s) and load.is_held_back()

    def _drain(self, now_s: float) -> None:
        self.state = "draining"
        self._server.awake.mark_leaving(self._name, now_s)
