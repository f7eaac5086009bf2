"""A loop calls a step, waits, and calls it again, until it is stopped. No failure of a step ends it."""

import asyncio
import logging
import math
import random
import time
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping
from typing import Literal

from relay.database.connection.errors import (
    CONFLICT_ERRORS,
    LOGIN_ERRORS,
    PRIVILEGE_ERRORS,
    SCHEMA_ERRORS,
    UNAVAILABLE_ERRORS,
    grant_advice,
    is_out_of_memory,
)
from relay.errors import ShortageError
from relay.http.resources.exhaustion import as_exhaustion_error
from relay.model.loop import LoopName
from relay.rules.backoff import next_backoff_s
from relay.telemetry import event, exhaustion

_BUG_PAUSE_S = _SHORTAGE_PAUSE_S = 1.0
_LONGEST_PAUSE_S = 5.0
# A transient lock conflict, or a step that does not hang, ends sooner than this.
_LASTING_S = 10.0
_CLAIMS = frozenset({LoopName.CLAIM, LoopName.ENDPOINT_CLAIM})

Step = Callable[[], Awaitable[float]]
LoopError = Literal["login_refused", "database_away", "schema_missing", "privilege_missing"]


class Loop:
    """Calls `step`, which returns the seconds until its next call; `wake` makes that call earlier."""

    def __init__(self, name: str, step: Step, rng: random.Random) -> None:
        self.name = name
        #: When a step last succeeded, on the monotonic clock.
        self.last_success_s = -math.inf
        #: Why the loop cannot use the database; None after a success. A lock or a bug does not change it.
        self.database_error: LoopError | None = None
        #: Since when all steps have failed, for whatever reason, and the last message; None after a success.
        self.failure: tuple[float, str] | None = None
        self._is_conflict = False
        self._step_began_s = math.inf
        self._step = step
        self._rng = rng
        self._woken = asyncio.Event()
        self._stopping = False
        self._pause_s = 0.0
        #: For how long the loop has chosen to wait; 0 during a step and before the first.
        self.planned_wait_s = 0.0
        # When the next step should begin, and when the next successful step should begin. The two times differ
        # only after a step has failed.
        self._next_s = self._next_success_s = time.monotonic()

    @property
    def success_overdue_s(self) -> float:
        """For how many seconds a successful step has been overdue; 0 while the loop waits as planned or is stopped."""
        return 0.0 if self._stopping else max(0.0, time.monotonic() - self._next_success_s)

    @property
    def step_overdue_s(self) -> float:
        """For how many seconds a step has been overdue or running, whether it succeeds or not."""
        return 0.0 if self._stopping else max(0.0, time.monotonic() - self._next_s)

    @property
    def failure_reason(self) -> str | None:
        """Why the loop cannot do its work, also after it has ended; None unless its last step failed or hangs."""
        now_s = time.monotonic()
        # This decides the exit code of `relay run --until-idle`. Maintenance can wait for the next such run, but one in
        # which no claim has succeeded has done nothing.
        may_pass = self._is_conflict and (self.last_success_s > -math.inf or self.name not in _CLAIMS)
        if self.failure is not None and not (may_pass and now_s - self.failure[0] < _LASTING_S):
            return self.failure[1]
        return "its last step did not end" if now_s - self._step_began_s >= _LASTING_S else None

    def wake(self) -> None:
        """Ends the wait before the next step."""
        if not self._woken.is_set():
            self._woken.set()
            self._next_s = min(self._next_s, time.monotonic())
            self._next_success_s = min(self._next_success_s, self._next_s)

    def stop(self) -> None:
        """Ends the loop. The current step may finish, since the outcome of a statement that is cut off is unknown."""
        self._stopping = True
        self._woken.set()

    async def run(self, after_s: float = 0.0) -> None:
        """Runs until `stop`. The first step begins after `after_s`, or at `wake`."""
        if after_s:
            await self._wait(after_s)
            self._woken.clear()
        while not self._stopping:
            began_s = self._step_began_s = time.monotonic()
            pause_s = await self._try_step()
            self._step_began_s = math.inf
            self._next_s = time.monotonic() + (0.0 if self._woken.is_set() else pause_s)
            if self.last_success_s >= began_s:
                self._next_success_s = self._next_s
            if pause_s > 0:
                self.planned_wait_s = pause_s
                await self._wait(pause_s)
                self.planned_wait_s = 0.0
            self._woken.clear()

    async def _wait(self, pause_s: float) -> None:
        timer = asyncio.get_running_loop().call_later(pause_s, self._woken.set) if pause_s < math.inf else None
        try:
            await self._woken.wait()
        finally:
            if timer is not None:
                timer.cancel()

    async def _try_step(self) -> float:
        """Calls the step and returns the seconds until the next one, whether it succeeds or not."""
        try:
            pause_s = await self._step()
        except CONFLICT_ERRORS as conflict:
            self._note_failure(conflict)
            event(logging.INFO, "conflict", loop=self.name, why=_first_line(conflict))
            return self._rng.uniform(0.05, 0.15)
        except Exception as error:  # noqa: BLE001 - a bug in one loop must not end the replica
            return self._failed(error)
        if self.database_error is not None:
            event(logging.INFO, "database_back", loop=self.name, after=self.database_error)
            self.database_error = None
        self.last_success_s, self.failure = time.monotonic(), None
        return pause_s

    def _note_failure(self, error: Exception) -> bool:
        """Records a failed step. Returns False if the previous step failed with the same message."""
        before, why = self.failure, _first_line(error)
        self.failure = before[0] if before else time.monotonic(), why
        self._is_conflict = isinstance(error, CONFLICT_ERRORS)
        return before is None or before[1] != why

    def _failed(self, error: Exception) -> float:
        """Logs why a step failed; returns the seconds until the next try."""
        why, differs = _first_line(error), self._note_failure(error)
        if lack := ShortageError("memory") if is_out_of_memory(error) else as_exhaustion_error(error):
            exhaustion.report(lack)
            return _SHORTAGE_PAUSE_S
        if isinstance(error, LOGIN_ERRORS):
            if self._is_new("login_refused"):
                advice = "correct this database's password or dsn, or database.identity; a file is read again each time"
                event(logging.ERROR, "login_refused", loop=self.name, why=why, advice=advice)
        elif isinstance(error, UNAVAILABLE_ERRORS):
            if self._is_new("database_away"):
                event(logging.WARNING, "database_away", loop=self.name, why=why)
        elif isinstance(error, SCHEMA_ERRORS):
            if self._is_new("schema_missing"):
                advice = "run `relay check --schema`, then `relay migrate`"
                event(logging.ERROR, "schema_missing", loop=self.name, why=why, advice=advice)
        elif isinstance(error, PRIVILEGE_ERRORS):
            if self._is_new("privilege_missing"):
                event(logging.ERROR, "privilege_missing", loop=self.name, why=why, advice=grant_advice(error))
        else:
            return self._crashed(error, logs=differs)
        return self._next_pause_s()

    def _crashed(self, error: Exception, *, logs: bool) -> float:
        if logs:
            event(logging.ERROR, "loop_crashed", loop=self.name, exc_info=error)
        return _BUG_PAUSE_S

    def _is_new(self, fault: LoopError) -> bool:
        """Records a fault, and returns whether it is new since the last step. Only a new fault is logged."""
        is_new, self.database_error = self.database_error != fault, fault
        if is_new:
            self._pause_s = 0.0
        return is_new

    def _next_pause_s(self) -> float:
        """Returns the seconds until the next try: twice the last pause, with jitter."""
        self._pause_s = next_backoff_s(self._pause_s, 0.1, _LONGEST_PAUSE_S)
        return self._pause_s * self._rng.uniform(0.5, 1.5)


def _first_line(error: BaseException) -> str:
    return (str(error).strip().splitlines() or [type(error).__name__])[0]


class Loops:
    """The loops of the process, or those of an outbox. Any thread may iterate over them, also while one is added."""

    def __init__(self, rng: random.Random) -> None:
        self._rng = rng
        self._by_name: dict[LoopName, Loop] = {}

    def __iter__(self) -> Iterator[Loop]:
        return (self._by_name[name] for name in LoopName if name in self._by_name)

    def __getitem__(self, name: LoopName) -> Loop:
        return self._by_name[name]

    def add(self, name: LoopName, step: Step) -> None:
        self._by_name[name] = Loop(name.value, step, self._rng)

    def wake(self, name: LoopName) -> None:
        """Ends the wait before the next step of a loop."""
        self._by_name[name].wake()

    def start(
        self,
        group: asyncio.TaskGroup,
        *,
        exclude: Collection[LoopName] = (),
        after_s: Mapping[str, float] | None = None,
    ) -> list[asyncio.Task[None]]:
        """Runs each loop in a task of `group`, and returns the tasks. `after_s` delays the first step of some."""
        delays_s = after_s or {}
        started = [each for each in self if each.name not in exclude]
        return [group.create_task(each.run(delays_s.get(each.name, 0.0)), name=each.name) for each in started]

    def stop(self, *, exclude: Collection[LoopName] = ()) -> None:
        """Lets each loop end after its current step."""
        for each in self:
            if each.name not in exclude:
                each.stop()
