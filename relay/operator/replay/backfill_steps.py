"""Steps shared by backfills and merges: waiting for other sessions, reporting progress, stopping and finishing."""

import asyncio
import time
from collections.abc import Awaitable, Callable

from relay.database.connection.pool import Database
from relay.database.wake import notify_replicas
from relay.errors import StoppedError
from relay.operator.jobs.search.query import JobQuery
from relay.operator.jobs.selection import Selection
from relay.operator.progress import ProgressCallback, estimate_job_count
from relay.operator.replay.erased_copies import erase_copies
from relay.text.counts import pluralize

_POLL_S = 0.05
# A wait that lasts longer than this is reported to the operator.
_REPORT_WAIT_AFTER_S = 3.0
# The cap on the count of running jobs; see count_running.sql.
_RUNNING_CAP = 1_000


class BackfillSteps:
    """The steps that all backfills share.

    `report` is called with messages for the operator. Setting the `stop` event interrupts any wait.
    """

    def __init__(
        self,
        database: Database,
        *,
        actor: str,
        report: Callable[[str], object],
        stop: asyncio.Event,
        progress: ProgressCallback,
    ) -> None:
        self._database = database
        self._actor = actor
        self._report = report
        self._stop = stop
        self._progress = progress

    async def start_scan(self, purpose: str) -> Callable[[int], None]:
        """Starts progress reporting for a scan of the job table. Returns a callback to call with each batch's size."""
        total, examined = await estimate_job_count(self._database), 0

        def advance(jobs: int) -> None:
            nonlocal examined
            examined += jobs
            self._progress(f"jobs examined {purpose}", examined, total)

        return advance

    def report_removed(self, jobs: int, copied: int | None) -> None:
        """Reports how many jobs an abort has removed so far. `copied` serves as the estimated total."""
        self._progress("jobs removed", jobs, copied or None)

    def check_stop(self) -> None:
        """Raises StoppedError once `stop` is set."""
        if self._stop.is_set():
            raise StoppedError("interrupted; run the same command again to continue")

    async def wait_for_transactions(self) -> None:
        """Waits until every transaction that is open now has ended."""
        remaining: dict[str, str] | None = None

        async def still_open() -> str | None:
            nonlocal remaining
            [rows] = await self._database.transact(("transactions", {}))
            remaining = {row.id: row.session for row in rows if remaining is None or row.id in remaining}
            return (
                f"{pluralize(len(remaining), 'open transaction')}: {'; '.join(remaining.values())}"
                if remaining
                else None
            )

        await self._wait(still_open)

    async def wait_for_running_jobs(self, destination: str) -> None:
        """Waits until the destination, which must be paused, has no running jobs."""
        count = {**JobQuery(Selection(destination=destination)).parameters, "cap": _RUNNING_CAP}

        async def still_running() -> str | None:
            [[(jobs,)]] = await self._database.transact(("count_running", count))
            running = pluralize(jobs, "running job", cap=_RUNNING_CAP)
            return f"{running} of {destination}, which a replica has to finish or reclaim" if jobs else None

        await self._wait(still_running)

    async def finish(self, destination: str) -> None:
        """Ends a backfill that has copied all its jobs."""
        await erase_copies(self._database, destination, actor=self._actor)
        await self.end(destination, "backfill_end")

    async def end(self, destination: str, statement: str) -> None:
        """Ends a backfill by running `statement`, then resumes the destination or restores an operator's pause."""
        async with self._database.transaction() as transaction:
            await transaction.fetch("destination_lock", {"name": destination})
            for why, until in await transaction.fetch(statement, {"destination": destination}):
                if why is not None:
                    await transaction.fetch("pause_restore", {"name": destination, "why": why, "until": until})
                else:
                    await transaction.fetch("resume", {"name": destination, "actor": self._actor, "why": None})
        await notify_replicas(self._database, [destination])

    async def _wait(self, find_blocker: Callable[[], Awaitable[str | None]]) -> None:
        """Polls `find_blocker`, which describes what the backfill is waiting for, until it returns None."""
        began_s, reported = time.monotonic(), False
        while blocker := await find_blocker():
            if not reported and time.monotonic() - began_s > _REPORT_WAIT_AFTER_S:
                self._report(f"waiting for {blocker}")
                reported = True
            self.check_stop()
            await asyncio.sleep(_POLL_S)
