"""`relay capture snapshot`: inserts a job for each existing row of a captured table, in batches.

Each batch runs inside the database (see schema/snapshot.sql). No rows or keys are sent to this process, so its memory
use does not depend on the table's size.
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
from relay.model.endpoints import ALL_ENDPOINTS
from relay.operator.captures.tables import Table, get_capture
from relay.text.counts import join_names, pluralize
from relay.text.messages import Advice, Message

#: The snapshot pauses when a receiver has this many waiting jobs, because live row changes queue behind them.
DEFAULT_MAX_BACKLOG = 2_000
_BATCH_SIZE = 500
#: A table with more rows is not counted, and the planner's estimate is used instead.
MAX_COUNTED_ROWS = 100_000
_PAUSE_S = 0.1
_PROGRESS_INTERVAL_S = 5.0


@dataclass(frozen=True, slots=True)
class SnapshotResult:
    """A finished snapshot. `sent` is the number of rows queued, including the `sent_before` rows of earlier runs.

    `held` is the number of additional rows that could not be sent. Their jobs wait at the destination capture-fault.
    """

    table: str
    destination: str | None
    sent: int
    sent_before: int
    held: int


@dataclass(frozen=True, slots=True)
class SnapshotPreview:
    """What a snapshot would send. In `recipients`, `ep.*` stands for customer endpoints.

    `estimated_rows` is the table's size. It includes the `sent_before` rows that an unfinished snapshot has sent.
    """

    table: str
    destination: str | None
    topic: str
    recipients: list[str]
    estimated_rows: int
    sent_before: int

    @property
    def summary(self) -> str:
        """The remaining rows, their topic and their recipients, for use after a verb such as "sending"."""
        names = ["customer endpoints" if name == ALL_ENDPOINTS else name for name in self.recipients]
        rows = max(self.estimated_rows - self.sent_before, 0)
        amount = f"about {pluralize(rows, 'more row' if self.sent_before else 'row')}"
        if self.estimated_rows == MAX_COUNTED_ROWS:
            amount = amount.replace("about", "at least")
        return f"{amount} as {self.topic} to {', '.join(names)}"

    def require_consent(self, *, to_all: bool) -> None:
        """Raises RelayError if the snapshot has several receivers and `to_all` is false."""
        if not to_all and (len(self.recipients) > 1 or ALL_ENDPOINTS in self.recipients):
            raise RelayError(
                f"this would send {self.summary}, which may treat old rows as new: choose one recipient with "
                "--destination, or pass --all"
            )


class Snapshot:
    """Sends a table's snapshot to `destination`, or to all subscribers if that is None.

    `report` is called with progress messages for the operator.
    """

    def __init__(self, table: Table, destination: str | None, report: Callable[[str], object]) -> None:
        #: Set this event to interrupt `run` after the current batch.
        self.stop = asyncio.Event()
        self._table = table
        self._destination = destination
        self._report = report
        self._sent = self._sent_before = self._held = self._estimated_rows = 0
        self._reported_at_s = time.monotonic()
        self._reported_wait_reasons: set[str] = set()

    async def preview(self) -> SnapshotPreview:
        """Reports the capture's problems, and returns what the snapshot would send. Changes nothing.

        Raises RelayError if no destination would receive the jobs.
        """
        capture = await get_capture(self._table)
        for problem in capture.problems:
            if problem.kind == "replaced":
                raise RelayError(problem.sentence)
            if problem.kind == "truncated":
                # The default advice is to run a snapshot. Replace that advice, because a snapshot is starting now.
                remedy = (
                    "a snapshot deletes nothing, so the receiver's copy must have been emptied first. If it was, run "
                    f"`{dismiss_command(self._table.name)}` after the snapshot finishes"
                )
                self._report(Advice(problem.cause, remedy))
            elif problem.kind == "missed":
                remedy = f"run `{dismiss_command(self._table.name)}` after every copy of the table has its snapshot"
                self._report(Advice(problem.cause, remedy))
            else:
                self._report(Message("warning: ", problem.sentence))
        [row] = await self._fetch("snapshot_preview", cap=MAX_COUNTED_ROWS)
        if not row.recipients:
            raise await self._no_recipient_error()
        is_exact = row.counted_rows < MAX_COUNTED_ROWS
        rows = row.counted_rows if is_exact else max(row.counted_rows, self._table.estimated_rows)
        topic = f"{capture.topic}.created"
        return SnapshotPreview(self._table.name, self._destination, topic, row.recipients, rows, row.sent_before)

    async def run(self, backlog: int = DEFAULT_MAX_BACKLOG, *, to_all: bool = False) -> SnapshotResult:
        """Starts or resumes the snapshot, and returns when a job has been inserted for every row.

        Raises StoppedError if `stop` is set. Raises RelayError if no destination would receive the jobs, or if several
        receivers would and `to_all` is false.
        """
        preview = await self.preview()
        preview.require_consent(to_all=to_all)
        self._estimated_rows = preview.estimated_rows
        self._report(f"{self._table.name}: sending {preview.summary}")
        [started] = await self._fetch("snapshot_start")
        self._sent = self._sent_before = started.sent
        if started.is_new:
            await self._wait_for_writers()
        else:
            self._report(f"{self._table.name}: continuing after {pluralize(self._sent, 'row')}")
        while not await self._send(await self._wait_for_capacity(backlog)):
            pass
        return SnapshotResult(self._table.name, self._destination, self._sent, self._sent_before, self._held)

    async def abort(self) -> bool:
        """Discards an unfinished snapshot's progress, and returns whether there was one. Inserted jobs are kept."""
        [(aborted,)] = await self._fetch("snapshot_abort")
        return bool(aborted)

    async def _wait_for_writers(self) -> None:
        """Waits for the currently open transactions that have written to the table to end.

        The snapshot cannot see their uncommitted rows, and the jobs for those rows may have been routed before the
        receiver subscribed. Without this wait, the receiver could miss the rows.
        """
        writers = set(await self._fetch("table_writers"))
        while writers:
            await self._pause()
            if writers := writers & set(await self._fetch("table_writers")):
                pids = join_names(sorted(str(writer.pid or "prepared") for writer in writers))
                self._report_progress(
                    "writers",
                    f"waiting for transactions that wrote to the table before the snapshot started (pid {pids})",
                )

    async def _wait_for_capacity(self, backlog: int) -> int:
        """Waits until a batch fits under each receiver's limit of `backlog` waiting jobs. Returns how many rows fit."""
        while True:
            began_s = time.monotonic()
            busiest = await self._busiest_receiver(backlog)
            if (capacity := int(backlog - busiest.waiting)) >= min(_BATCH_SIZE, (backlog + 1) // 2):
                return capacity
            waiting = pluralize(busiest.waiting, "job", cap=backlog)
            self._report_progress(
                "backlog", f"waiting while {busiest.receiver} has {waiting} to deliver; see `relay status`"
            )
            # Counting the waiting jobs is slow with many endpoints, so sleep at least twice as long as the count took.
            await self._pause(max(_PAUSE_S, 2 * (time.monotonic() - began_s)))

    async def _busiest_receiver(self, backlog: int) -> Row:
        for row in await self._fetch("snapshot_backlog", cap=backlog):
            return row
        raise await self._no_recipient_error()

    async def _no_recipient_error(self) -> RelayError:
        if self._destination is not None:
            return RelayError(
                f"the destination {self._destination} is not registered, or is retired: configure it, and run "
                "`relay sync`"
            )
        topic = (await get_capture(self._table)).topic
        return RelayError(
            f"no destination subscribes to {topic}.created: add {topic}.* to the topics of a destination, and run "
            "`relay sync`"
        )

    async def _send(self, capacity: int) -> bool:
        """Sends up to `capacity` rows. Returns whether the snapshot is finished."""
        while capacity > 0:
            [step] = await self._fetch("snapshot_step", limit=min(capacity, _BATCH_SIZE))
            if step.sent is None:
                raise RelayError(
                    f"the snapshot of {self._table.name} was aborted, or the capture's topic has changed; run the "
                    "same command again to start a new snapshot"
                )
            if step.restarted:
                self._sent_before = 0
                self._report(
                    f"{self._table.name}: the capture has changed since the last batch, so every row will be sent again"
                )
            self._sent, self._held = step.sent, step.held
            if step.finished:
                return True
            if step.locked and not step.sent_now:
                self._report_progress(
                    "rows", f"waiting for {pluralize(step.locked, 'row')} that other transactions have locked"
                )
                await self._pause()
                return False
            self._report_progress()
            capacity -= step.sent_now
        return False

    async def _fetch(self, statement: str, **extra_parameters: object) -> list[Row]:
        """Runs a statement in its own transaction, retrying after lock conflicts and concurrent row moves."""
        parameters = {"id": self._table.id, "destination": self._destination, **extra_parameters}
        while not self.stop.is_set():
            with contextlib.suppress(*CONFLICT_ERRORS):
                [rows] = await self._table.database.transact((statement, parameters))
                return rows
            self._report_progress("table", "waiting for a lock that another transaction holds")
            await self._pause()
        raise StoppedError(f"interrupted after {pluralize(self._sent, 'row')}; run the same command again to continue")

    async def _pause(self, seconds: float = _PAUSE_S) -> None:
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self.stop.wait(), seconds)

    def _report_progress(self, wait_reason: str = "", message: str = "") -> None:
        """Reports progress every few seconds, and immediately the first time that each `wait_reason` occurs."""
        if (
            wait_reason and wait_reason not in self._reported_wait_reasons
        ) or time.monotonic() - self._reported_at_s >= _PROGRESS_INTERVAL_S:
            self._reported_wait_reasons.add(wait_reason)
            self._reported_at_s = time.monotonic()
            total = self._estimated_rows
            sent = f"{self._sent:,} of about {total:,} rows" if total > self._sent else pluralize(self._sent, "row")
            self._report("; ".join(filter(None, [f"{self._table.name}: {sent} sent", message])))
