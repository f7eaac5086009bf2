"""Background loops. A loop repeatedly calls a *step* function and sleeps, until stopped. It survives any step error."""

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
from relay.text.database_advice import with_advice

_BUG_PAUSE_S = _SHORTAGE_PAUSE_S = 1.0
_MAX_BACKOFF_S = 5.0
# A lock conflict that lasts this long counts as a failure, and a step that runs this long counts as hung.
_STUCK_AFTER_S = 10.0
_CLAIM_LOOPS = frozenset({LoopName.CLAIM, LoopName.ENDPOINT_CLAIM})

Step = Callable[[], Awaitable[float]]
LoopError = Literal["login_refused", "database_away", "schema_missing", "privilege_missing"]


class Loop:
    """Calls `step` repeatedly. `step` returns the seconds to sleep until the next call, and `wake` ends that sleep."""

    def __init__(self, name: str, step: Step, rng: random.Random) -> None:
        self.name = name
        #: When a step last succeeded, on the monotonic clock.
        self.last_success_s = -math.inf
        #: Why the database is unusable, or None after a successful step. Lock conflicts and bugs leave it unchanged.
        self.database_error: LoopError | None = None
        #: When the current run of failed steps began, and the latest error message. None after a successful step.
        self.failure: tuple[float, str] | None = None
        self._is_conflict = False
        self._step_began_s = math.inf
        self._step = step
        self._rng = rng
        self._woken = asyncio.Event()
        self._stopping = False
        self._pause_s = 0.0
        #: The length of the current sleep. It is 0 during a step and before the first step.
        self.planned_wait_s = 0.0
        # When the next step is due, and when the next successful step is due. A failed step advances only `_next_s`.
        self._next_s = self._next_success_s = time.monotonic()

    @property
    def success_overdue_s(self) -> float:
        """Seconds since a successful step was due. It is 0 during a planned sleep and once the loop is stopped."""
        return 0.0 if self._stopping else max(0.0, time.monotonic() - self._next_success_s)

    @property
    def step_overdue_s(self) -> float:
        """Seconds since the current or next step was due. Unlike `success_overdue_s`, failed steps reset it too."""
        return 0.0 if self._stopping else max(0.0, time.monotonic() - self._next_s)

    @property
    def failure_reason(self) -> str | None:
        """An error message if the last step failed or is hung, otherwise None. Still valid after the loop stops."""
        now_s = time.monotonic()
        # This decides the exit code of `relay run --until-idle`. A brief lock conflict is ignored, because the work can
        # wait for the next run. It is not ignored in a claim loop that has never succeeded, because that loop has
        # claimed no jobs.
        is_tolerated = self._is_conflict and (self.last_success_s > -math.inf or self.name not in _CLAIM_LOOPS)
        if self.failure is not None and not (is_tolerated and now_s - self.failure[0] < _STUCK_AFTER_S):
            return self.failure[1]
        return "its last step did not end" if now_s - self._step_began_s >= _STUCK_AFTER_S else None

    def wake(self) -> None:
        """Makes the next step run immediately, or as soon as the current step ends."""
        if not self._woken.is_set():
            self._woken.set()
            self._next_s = min(self._next_s, time.monotonic())
            self._next_success_s = min(self._next_success_s, self._next_s)

    def stop(self) -> None:
        """Stops the loop after the current step, because cancelling a statement would leave its outcome unknown."""
        self._stopping = True
        self._woken.set()

    async def run(self, after_s: float = 0.0) -> None:
        """Runs until `stop` is called. The first step is delayed by `after_s` seconds, unless `wake` is called."""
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
            self._record_failure(conflict)
            event(logging.INFO, "conflict", loop=self.name, why=_first_line(conflict))
            return self._rng.uniform(0.05, 0.15)
        except Exception as error:  # noqa: BLE001 - a bug in one loop must not crash the replica
            return self._handle_error(error)
        if self.database_error is not None:
            event(logging.INFO, "database_back", loop=self.name, after=self.database_error)
            self.database_error = None
        self.last_success_s, self.failure = time.monotonic(), None
        return pause_s

    def _record_failure(self, error: Exception) -> bool:
        """Records a failed step. Returns False if the previous step failed with the same message."""
        previous, message = self.failure, _first_line(error)
        self.failure = previous[0] if previous else time.monotonic(), message
        self._is_conflict = isinstance(error, CONFLICT_ERRORS)
        return previous is None or previous[1] != message

    def _handle_error(self, error: Exception) -> float:
        """Logs a step's error and returns the seconds to wait before retrying."""
        message, is_new_message = _first_line(error), self._record_failure(error)
        if shortage := ShortageError("memory") if is_out_of_memory(error) else as_exhaustion_error(error):
            exhaustion.report(shortage)
            return _SHORTAGE_PAUSE_S
        if isinstance(error, LOGIN_ERRORS):
            if self._set_database_error("login_refused"):
                advice = "correct this database's password or dsn, or database.identity; a file is read again each time"
                event(logging.ERROR, "login_refused", loop=self.name, why=message, advice=advice)
        elif isinstance(error, UNAVAILABLE_ERRORS):
            if self._set_database_error("database_away"):
                event(logging.WARNING, "database_away", loop=self.name, why=with_advice(message))
        elif isinstance(error, SCHEMA_ERRORS):
            if self._set_database_error("schema_missing"):
                advice = "run `relay check --schema`, then `relay migrate`"
                event(logging.ERROR, "schema_missing", loop=self.name, why=message, advice=advice)
        elif isinstance(error, PRIVILEGE_ERRORS):
            if self._set_database_error("privilege_missing"):
                event(logging.ERROR, "privilege_missing", loop=self.name, why=message, advice=grant_advice(error))
        else:
            return self._handle_crash(error, should_log=is_new_message)
        return self._next_retry_delay_s()

    def _handle_crash(self, error: Exception, *, should_log: bool) -> float:
        if should_log:
            event(logging.ERROR, "loop_crashed", loop=self.name, exc_info=error)
        return _BUG_PAUSE_S

    def _set_database_error(self, kind: LoopError) -> bool:
        """Sets `database_error` and returns whether it changed, so that a repeated error is logged only once."""
        is_new, self.database_error = self.database_error != kind, kind
        if is_new:
            self._pause_s = 0.0
        return is_new

    def _next_retry_delay_s(self) -> float:
        """Returns the next retry delay, using exponential backoff with jitter."""
        self._pause_s = next_backoff_s(self._pause_s, 0.1, _MAX_BACKOFF_S)
        return self._pause_s * self._rng.uniform(0.5, 1.5)


def _first_line(error: BaseException) -> str:
    return (str(error).strip().splitlines() or [type(error).__name__])[0]


class Loops:
    """The named loops of the process or of one database.

    Any thread may iterate over this collection, even while a loop is being added.
    """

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
        """Makes the named loop run its next step immediately."""
        self._by_name[name].wake()

    def start(
        self,
        group: asyncio.TaskGroup,
        *,
        exclude: Collection[LoopName] = (),
        after_s: Mapping[str, float] | None = None,
    ) -> list[asyncio.Task[None]]:
        """Starts a task in `group` for each loop, and returns the tasks. `after_s` maps loop names to start delays."""
        delays_s = after_s or {}
        started = [loop for loop in self if loop.name not in exclude]
        return [group.create_task(loop.run(delays_s.get(loop.name, 0.0)), name=loop.name) for loop in started]

    def stop(self, *, exclude: Collection[LoopName] = ()) -> None:
        """Stops each loop after its current step."""
        for loop in self:
            if loop.name not in exclude:
                loop.stop()
