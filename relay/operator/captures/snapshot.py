"""`relay capture snapshot`: sends the existing rows of a captured table. schema/snapshot.sql has the single step.

No row and no key reaches this process, so its memory does not depend on the table.
"""

import asyncio
import contextlib
import time
from collections.abc import Callable
from dataclasses import dataclass

from relay.captures.explanation import dismiss_command
from relay.database.connection.errors import CONFLICT_ERRORS
from relay.database.row import Row
from relay.errors import RelayError, StoppedError
from relay.operator.captures.tables import Table, get_capture
from relay.text.counts import join_names, pluralize
from relay.text.messages import Advice, Message

#: How many jobs may wait for a receiver. The events of new changes wait behind them.
DEFAULT_MAX_BACKLOG = 2_000
_ROWS_OF_A_STEP = 500
_PAUSE_S = 0.1
_PROGRESS_S = 5.0


@dataclass(frozen=True, slots=True)
class SnapshotResult:
    """A finished snapshot. It has `sent` so many rows, of which earlier commands had sent `sent_before`."""

    table: str
    destination: str | None
    sent: int
    sent_before: int


class Snapshot:
    """The snapshot of a table for one destination, or for all subscribers. `tell` gets sentences for the operator."""

    def __init__(self, table: Table, destination: str | None, report: Callable[[str], object]) -> None:
        #: Ends `run` after its current step.
        self.stop = asyncio.Event()
        self._table = table
        self._destination = destination
        self._tell = report
        self._sent = self._sent_before = 0
        self._told_s = time.monotonic()
        self._obstacles: set[str] = set()

    async def run(self, backlog: int = DEFAULT_MAX_BACKLOG) -> SnapshotResult:
        """Begins the snapshot or continues it, and returns when every row has its job.

        Raises StoppedError after `stop`, and RelayError if nobody would get the jobs.
        """
        for problem in (await get_capture(self._table)).problems:
            if problem.kind == "replaced":
                raise RelayError(problem.sentence)
            if problem.kind == "truncated":
                # The usual remedy asks for the snapshot that is now starting.
                remedy = (
                    "a snapshot deletes nothing, so the receiver's copy must have been emptied first. If it was, run "
                    f"`{dismiss_command(self._table.name)}` after the snapshot finishes"
                )
                self._tell(Advice(problem.cause, remedy))
            else:
                self._tell(Message("warning: ", problem.sentence))
        await self._busiest(backlog)
        [started] = await self._fetch("snapshot_start")
        self._sent = self._sent_before = started.sent
        if started.is_new:
            await self._outwait_writers()
        else:
            self._tell(f"{self._table.name}: continuing after {pluralize(self._sent, 'row')}")
        while not await self._send(await self._wait_for_capacity(backlog)):
            pass
        return SnapshotResult(self._table.name, self._destination, self._sent, self._sent_before)

    async def abort(self) -> bool:
        """Forgets an unfinished snapshot, and returns whether there was one. Its jobs stay."""
        [(aborted,)] = await self._fetch("snapshot_abort")
        return bool(aborted)

    async def _outwait_writers(self) -> None:
        """Waits until the open transactions that have written the table have ended.

        An uncommitted row is invisible, and its job may have been routed before the receiver subscribed.
        """
        writers = set(await self._fetch("table_writers"))
        while writers:
            await self._pause()
            if writers := writers & set(await self._fetch("table_writers")):
                pids = join_names(sorted(str(each.pid or "prepared") for each in writers))
                self._report(
                    "writers",
                    f"waiting for transactions that wrote to the table before the snapshot started (pid {pids})",
                )

    async def _wait_for_capacity(self, backlog: int) -> int:
        """Waits until a step is worth its transaction. Returns how many rows may be sent before the next count."""
        while True:
            began_s = time.monotonic()
            busiest = await self._busiest(backlog)
            if (capacity := int(backlog - busiest.waiting)) >= min(_ROWS_OF_A_STEP, (backlog + 1) // 2):
                return capacity
            waiting = pluralize(busiest.waiting, "job", cap=backlog)
            self._report("backlog", f"waiting while {busiest.receiver} has {waiting} to deliver; see `relay status`")
            # With many endpoints a count is slow, and must not take most of the time.
            await self._pause(max(_PAUSE_S, 2 * (time.monotonic() - began_s)))

    async def _busiest(self, backlog: int) -> Row:
        for row in await self._fetch("snapshot_backlog", cap=backlog):
            return row
        if self._destination is not None:
            raise RelayError(
                f"the destination {self._destination} is not registered, or is retired: configure it, and run "
                "`relay sync`"
            )
        topic = (await get_capture(self._table)).topic
        raise RelayError(
            f"no destination subscribes to {topic}.created: add {topic}.* to the topics of a destination, and run "
            "`relay sync`"
        )

    async def _send(self, capacity: int) -> bool:
        """Sends up to `capacity` rows. Returns whether the snapshot is finished."""
        while capacity > 0:
            [step] = await self._fetch("snapshot_step", limit=min(capacity, _ROWS_OF_A_STEP))
            if step.sent is None:
                raise RelayError(
                    f"the snapshot of {self._table.name} was aborted, or the capture's topic has changed; run the "
                    "same command again to start a new snapshot"
                )
            if step.restarted:
                self._sent_before = 0
                self._tell(
                    f"{self._table.name}: the capture has changed since the last batch, so every row will be sent again"
                )
            self._sent = step.sent
            if step.finished:
                return True
            if step.locked and not step.sent_now:
                self._report("rows", f"waiting for {pluralize(step.locked, 'row')} that other transactions have locked")
                await self._pause()
                return False
            self._report()
            capacity -= step.sent_now
        return False

    async def _fetch(self, statement: str, **more: object) -> list[Row]:
        """Runs a statement in a transaction of its own, as often as a lock or a row that moves makes it fail."""
        parameters = {"id": self._table.id, "destination": self._destination, **more}
        while not self.stop.is_set():
            with contextlib.suppress(*CONFLICT_ERRORS):
                [rows] = await self._table.database.transact((statement, parameters))
                return rows
            self._report("table", "waiting for a lock that another transaction holds")
            await self._pause()
        raise StoppedError(f"interrupted after {pluralize(self._sent, 'row')}; run the same command again to continue")

    async def _pause(self, seconds: float = _PAUSE_S) -> None:
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self.stop.wait(), seconds)

    def _report(self, obstacle: str = "", sentence: str = "") -> None:
        """Tells the progress every few seconds, and each kind of obstacle when it first occurs."""
        if (obstacle and obstacle not in self._obstacles) or time.monotonic() - self._told_s >= _PROGRESS_S:
            self._obstacles.add(obstacle)
            self._told_s = time.monotonic()
            total = self._table.estimated_rows
            sent = f"{self._sent:,} of about {total:,} rows" if total > self._sent else pluralize(self._sent, "row")
            self._tell("; ".join(filter(None, [f"{self._table.name}: {sent} sent", sentence])))
