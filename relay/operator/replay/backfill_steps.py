"""What every backfill does: it waits for other sessions, can be stopped between two steps, and ends its pause."""

import asyncio
import time
from collections.abc import Awaitable, Callable

from relay.database.connection.pool import Database
from relay.database.wake import notify_replicas
from relay.errors import StoppedError
from relay.operator.jobs.search.query import JobQuery
from relay.operator.jobs.selection import Selection
from relay.operator.progress import ProgressCallback, estimate_job_count
from relay.text.counts import pluralize

_POLL_S = 0.05
# After this time, the operator is told what the backfill waits for.
_REPORT_WAIT_AFTER_S = 3.0
# The count of running jobs stops here; see count_running.sql.
_RUNNING_CAP = 1_000


class BackfillSteps:
    """The steps that all backfills share. `tell` gets sentences for the operator, and `stop` ends every wait."""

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
        self._tell = report
        self._stop = stop
        self._progress = progress

    async def start_scan(self, purpose: str) -> Callable[[int], None]:
        """Begins a walk through the table. Returns the function that gets the number of jobs of each step."""
        total, examined = await estimate_job_count(self._database), 0

        def advance(jobs: int) -> None:
            nonlocal examined
            examined += jobs
            self._progress(f"jobs examined {purpose}", examined, total)

        return advance

    def report_removed(self, jobs: int, copied: int | None) -> None:
        """Tells how many jobs an abort has removed so far, of about as many as were `copied`."""
        self._progress("jobs removed", jobs, copied or None)

    def check_stop(self) -> None:
        """Raises StoppedError once `stop` is set."""
        if self._stop.is_set():
            raise StoppedError("interrupted; run the same command again to continue")

    async def wait_for_transactions(self) -> None:
        """Waits until every transaction that is open now has ended."""
        left: dict[str, str] | None = None

        async def still_open() -> str | None:
            nonlocal left
            [found] = await self._database.transact(("transactions", {}))
            left = {row.id: row.session for row in found if left is None or row.id in left}
            return f"{pluralize(len(left), 'open transaction')}: {'; '.join(left.values())}" if left else None

        await self._wait(still_open)

    async def wait_for_running_jobs(self, destination: str) -> None:
        """Waits until no job of a paused destination runs."""
        count = {**JobQuery(Selection(destination=destination)).parameters, "cap": _RUNNING_CAP}

        async def still_running() -> str | None:
            [[(jobs,)]] = await self._database.transact(("count_running", count))
            running = pluralize(jobs, "running job", cap=_RUNNING_CAP)
            return f"{running} of {destination}, which a replica has to finish or reclaim" if jobs else None

        await self._wait(still_running)

    async def end(self, destination: str, statement: str = "backfill_end") -> None:
        """Ends a backfill with `statement`. Resumes the destination, unless the backfill has kept a pause for it."""
        async with self._database.transaction() as transaction:
            await transaction.fetch("destination_lock", {"name": destination})
            for why, until in await transaction.fetch(statement, {"destination": destination}):
                if why is not None:
                    await transaction.fetch("pause_restore", {"name": destination, "why": why, "until": until})
                else:
                    await transaction.fetch("resume", {"name": destination, "actor": self._actor, "why": None})
        await notify_replicas(self._database, [destination])

    async def _wait(self, obstacle: Callable[[], Awaitable[str | None]]) -> None:
        """Polls until `obstacle` names nothing."""
        began_s, told = time.monotonic(), False
        while what := await obstacle():
            if not told and time.monotonic() - began_s > _REPORT_WAIT_AFTER_S:
                self._tell(f"waiting for {what}")
                told = True
            self.check_stop()
            await asyncio.sleep(_POLL_S)
