"""Writes the outcomes of attempts to the database, in batches."""

import asyncio
import contextlib
import logging
import math
import time
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from typing import Any

from relay.database.connection.errors import CONFLICT_ERRORS
from relay.engine.settle.store import SettleStore
from relay.model.claim import SettleResult
from relay.model.delivery import FencingToken, Settlement
from relay.telemetry import event

_BATCH = 500
_MAX_QUEUED = 2 * _BATCH
_RETRY_S = 0.5
_STALLED_S = 1.0
# The longest time that a claim waits for queued outcomes to be written.
_LONGEST_HOLD_S = 1.0
# The payload budget does not count the outcomes that wait for a slow database, so a queued outcome drops a payload that
# is larger than this.
_KEPT_BYTES = 4_096


class Settler:
    """A queue of settlements. While one batch is being written, new settlements collect for the next one.

    `on_settled` gets each committed batch, its result, and when it was sent (monotonic). `warns_of_dead` returns for
    the name of a destination whether its dead letters concern the operator.
    """

    def __init__(
        self,
        store: SettleStore,
        *,
        on_settled: Callable[[Sequence[Settlement], SettleResult, float], None],
        warns_on_dead_letter: Callable[[str], bool] = lambda _name: True,
    ) -> None:
        self._warns_of_dead = warns_on_dead_letter
        self._store = store
        self._on_settled = on_settled
        self._queue: deque[Settlement] = deque()
        # Settlements that wait for others to share their statement (`linger_s`). They join the queue together with the
        # next settlement that may not wait, or at `_lingering_until_s`.
        self._lingering: list[Settlement] = []
        self._lingering_until_s = math.inf
        # Settlements of rows that another session had locked, each with the time of its next try.
        self._postponed: deque[tuple[float, Settlement]] = deque()
        self._tried_postponed = False
        # The `locked_by` of statements whose jobs are to be released, each with the time for that.
        self._unread: deque[tuple[float, str]] = deque()
        # How many postponed settlements to try at once. It doubles after each success, and is 1 after a locked row.
        self._together = 1
        self._writing: Sequence[Settlement] = ()
        self._writing_since_s = 0.0
        self._stepped = asyncio.Event()

    def put(self, settlement: Settlement) -> bool:
        """Queues a settlement. Returns whether the next step is due sooner than planned."""
        if len(settlement.job.body) > _KEPT_BYTES:
            settlement = replace(settlement, job=replace(settlement.job, body=b""))
        if settlement.linger_s:
            self._lingering.append(settlement)
            planned_s = self._lingering_until_s
            self._lingering_until_s = min(planned_s, time.monotonic() + settlement.linger_s)
            return self._lingering_until_s < planned_s
        if self._lingering:
            self._queue_lingering()
        self._queue.append(settlement)
        return True

    def _queue_lingering(self) -> None:
        self._queue.extend(self._lingering)
        self._lingering, self._lingering_until_s = [], math.inf

    def put_unacked_claim(self, locked_by: str) -> None:
        """Releases the jobs of a claim whose result could not be read. It waits first, as the claim may commit."""
        self._unread.append((time.monotonic() + _RETRY_S, locked_by))

    @property
    def is_empty(self) -> bool:
        """Whether every settlement is written."""
        return not (self._queue or self._lingering or self._postponed or self._unread or self._writing)

    @property
    def is_stalled(self) -> bool:
        """Whether an outcome has met another session's lock, or its statement has not returned for long."""
        is_slow = time.monotonic() - self._writing_since_s > _STALLED_S
        return bool(self._postponed or (self._writing and (self._tried_postponed or is_slow)))

    def settling_tokens(self) -> set[FencingToken]:
        """The claims whose outcome may be committed, although the reply has not come yet."""
        return {each.job.token for each in self._writing}

    def apply_backpressure(self, claim: Callable[[], Awaitable[float]]) -> Callable[[], Awaitable[float]]:
        """Wraps the step `claim`, so that it first waits while more than two batches of outcomes are queued.

        Without that wait, outcomes would fill the memory when the database is slower than the receivers.
        """

        async def step() -> float:
            if len(self._queue) > _MAX_QUEUED:
                await self._catch_up()
            return await claim()

        return step

    async def _catch_up(self) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_LONGEST_HOLD_S):
                while len(self._queue) > _MAX_QUEUED:
                    self._stepped.clear()
                    await self._stepped.wait()

    async def step(self) -> float:
        """Writes one batch; returns the seconds until the next one may be due."""
        if time.monotonic() >= self._lingering_until_s:
            self._queue_lingering()
        batch, wait_for_locks = self._next_batch()
        self._writing, self._writing_since_s = batch, time.monotonic()
        # Discards have a statement of their own.
        pieces = [each for each in ([s for s in batch if s.discard], [s for s in batch if not s.discard]) if each]
        try:
            while pieces:
                sent_s = time.monotonic()
                try:
                    settled = await self._store.settle(pieces[-1], wait_for_locks=wait_for_locks)
                except CONFLICT_ERRORS as conflict:
                    # Halves the batch until the locked row is alone, so that all other outcomes are written.
                    wait_for_locks = False
                    pieces += self._divide(pieces.pop(), conflict)
                else:
                    written = pieces.pop()
                    _log(written, settled, self._warns_of_dead)
                    self._on_settled(written, settled, sent_s)
                    if self._tried_postponed and len(written) == self._together:
                        self._together *= 2
        finally:
            # If the database is unreachable, the unwritten pieces go back into the queue. One of them may have been
            # committed after all. Writing it again is harmless, because its fencing tokens then match no row.
            self._queue.extendleft(settlement for piece in pieces for settlement in reversed(piece))
            self._writing = ()
            self._stepped.set()
        # This comes last, so that outcomes are written even if it fails.
        if self._unread:
            await self._queue_unread()
        if self._queue:
            return 0.0
        next_s = min((each[0][0] for each in (self._postponed, self._unread) if each), default=math.inf)
        return max(0.0, min(next_s, self._lingering_until_s) - time.monotonic())

    async def _queue_unread(self) -> None:
        now_s = time.monotonic()
        if due := [locked_by for at_s, locked_by in self._unread if at_s <= now_s]:
            self._queue.extend(
                Settlement(job, "pending", counts_as_attempt=False) for job in await self._store.unacked_jobs(due)
            )
            for _ in due:
                self._unread.popleft()

    def _next_batch(self) -> tuple[list[Settlement], bool]:
        """Returns the next batch, and whether its statement may wait for a row lock."""
        # Postponed settlements get batches of their own, so that their locked rows do not delay other outcomes again.
        # While other outcomes are queued, they get every second batch at most.
        due = bool(self._postponed) and self._postponed[0][0] <= time.monotonic()
        self._tried_postponed = due and not (self._queue and self._tried_postponed)
        if self._tried_postponed:
            count = min(self._together, _BATCH, len(self._postponed))
            return [self._postponed.popleft()[1] for _ in range(count)], False
        return [self._queue.popleft() for _ in range(min(_BATCH, len(self._queue)))], True

    def _divide(self, batch: list[Settlement], conflict: Exception) -> list[list[Settlement]]:
        """Returns the halves of a batch; postpones a single settlement and returns nothing."""
        self._together = 1
        if len(batch) == 1:
            event(logging.WARNING, "settle_postponed", job=batch[0].job.id, why=type(conflict).__name__)
            # A postponed settlement does not chain. A later claim starts the lane's next job instead.
            self._postponed.append((time.monotonic() + _RETRY_S, replace(batch[0], chain=False)))
            return []
        middle = len(batch) // 2
        return [batch[middle:], batch[:middle]]


def _log(batch: Sequence[Settlement], settled: SettleResult, warns_of_dead: Callable[[str], bool]) -> None:
    """Logs lost leases, dead letters and paused destinations."""
    for settlement in batch:
        job = settlement.job
        if settlement.status == "done" and job.token in settled.tokens:
            continue
        trace_id = settlement.failure.trace_id if settlement.failure else None
        about: dict[str, Any] = {"job": job.id, "destination": job.destination, "trace_id": trace_id}
        why = settlement.failure.detail if settlement.failure else ""
        if job.token not in settled.tokens:
            event(logging.WARNING, "lease_lost", **about, claims=job.claims, noticed_by="settle")
        elif settlement.pauses_destination:
            event(logging.WARNING, "destination_paused", **about, why=why)
        elif settlement.status == "dead" and not warns_of_dead(job.destination):
            event(logging.INFO, "job_dead", **about, attempts=job.attempts, why=why)
        elif settlement.status == "dead":
            event(logging.WARNING, "job_dead", **about, attempts=job.attempts, why=why)
