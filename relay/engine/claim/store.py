"""The statements that find and claim due jobs, and those of the idle flag. Arguments and results are values."""

import math
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import replace

from relay.database.connection.errors import CONFLICT_ERRORS
from relay.database.row import Row
from relay.database.statements import Parameters
from relay.engine.lease_owner import LeaseOwner, job_from_row
from relay.model.claim import Capacity, ClaimRange, ClaimResult, Cursor, FirstDue, PollResult, ScannedRange
from relay.model.delivery import Job
from relay.model.notification import ProducerActivity

_CLAIM_TRIES = 4


class ClaimStore:
    """Starts jobs under leases of `owner`."""

    def __init__(self, owner: LeaseOwner) -> None:
        self._owner = owner
        self._database = owner.database

    async def claim(self, ranges: Sequence[ClaimRange], *, payload_bytes: int) -> ClaimResult:
        """Starts due jobs of `ranges`, up to each destination's free capacity and `payload_bytes` of payloads in all.

        Another claim may be starting a job of the same lane, if a lower id was committed late. After such a conflict
        this tries again. The last tries read only one row of each range. Raises one of CONFLICTS if all tries fail.
        """

        async def execute(lease: Parameters, *, narrow: bool) -> list[Row]:
            parameters = {**claim_parameters(ranges, single_row=narrow), **lease}
            [found] = await self._database.transact(("claim", parameters))
            return found

        return await self._claim(execute, payload_bytes)

    async def claim_within_limits(
        self, totals: Mapping[str, int], ranges: Sequence[ClaimRange], *, payload_bytes: int
    ) -> ClaimResult:
        """Starts due jobs as `claim` does, for destinations that have a limit for the whole fleet.

        `totals` says for each destination how many jobs all replicas together may run.
        """
        left: dict[str, int | None] = {}

        async def execute(lease: Parameters, *, narrow: bool) -> list[Row]:
            async with self._database.transaction(wait_for_locks=False) as transaction:
                names = [name for (name,) in await transaction.fetch("total_locks", {"names": list(totals)})]
                limits = {"names": names, "totals": [totals[name] for name in names]}
                left.update({**dict.fromkeys(totals), **dict(await transaction.fetch("total_left", limits))})
                some = [replace(r, free=min(r.free, free)) for r in ranges if (free := left[r.destination])]
                parameters = {**claim_parameters(some, single_row=narrow), **lease}
                return await transaction.fetch("claim", parameters) if some else []

        return replace(await self._claim(execute, payload_bytes), fleet_slots=left)

    async def claim_fast(self, name: str, *, batch_size: int) -> tuple[list[Job], bool]:
        """Starts due jobs of a destination, at most `width` in each of its eight ranges.

        Also returns whether `claim` may find more. Raises one of CONFLICTS at the first conflict.
        """
        with self._owner.new_lease() as locked_by:
            sent_s = time.monotonic()
            claim = {
                "destination": name,
                "batch_size": batch_size,
                "locked_by": locked_by,
                "lease_s": self._owner.lease_s,
            }
            [found] = await self._database.transact(("claim_fast", claim))
            return _claimed_few(found, locked_by, sent_s, self._owner.database_name, width=batch_size)

    async def _claim(self, execute: Callable[..., Awaitable[Sequence[Row]]], payload_bytes: int) -> ClaimResult:
        """Executes claim.sql with a new lease, and tries again after a conflict."""
        tries = 1
        while True:
            try:
                with self._owner.new_lease() as locked_by:
                    sent_s = time.monotonic()
                    lease = {"locked_by": locked_by, "lease_s": self._owner.lease_s, "payload_bytes": payload_bytes}
                    return _claimed(
                        await execute(lease, narrow=tries > 2), locked_by, sent_s, self._owner.database_name
                    )
            except CONFLICT_ERRORS:
                if tries == _CLAIM_TRIES:
                    raise
            tries += 1

    async def first_due(self, known: Sequence[str] = ()) -> PollResult:
        """Polls. Paused destinations are left out, as are the due rows of the `known` ones."""
        [found] = await self._database.transact(("first_due", {"known": list(known)}))
        return _first_due(found)

    async def newest_due_jobs(self, capacities: Mapping[str, Capacity]) -> list[FirstDue]:
        """Returns the position before the newest due job that each of these capacities asks for."""
        parameters = {
            "destinations": list(capacities),
            "retries": [each.retries > 0 for each in capacities.values()],
            "within_s": [each.newest_within_s for each in capacities.values()],
        }
        [found] = await self._database.transact(("newest_due_jobs", parameters))
        return [FirstDue(row.destination, row.priority, row.retries, Cursor(row.run_at, row.id)) for row in found]

    async def poll_recent(self, *, limit: int) -> list[str]:
        """Returns the destinations that have a due job among the newest `limit` jobs, unless they are paused."""
        [found] = await self._database.transact(("poll_recent", {"limit": limit}))
        return [name for (name,) in found]

    async def set_idle_flag(self, *, idle: bool) -> None:
        """Raises or lowers the idle flag. While it is raised, producers send a NOTIFY for each new job."""
        await self._database.transact(("idle", {"idle": idle}))

    async def producer_activity(self, *, after_id: int | None) -> ProducerActivity:
        """Returns what producers have done since the highest job id was `after_id`, or else in the last second."""
        [row] = await self._database.fetch("producer_activity", {"after_id": after_id})
        return row.into(ProducerActivity)


def claim_parameters(ranges: Sequence[ClaimRange], *, single_row: bool) -> Parameters:
    """Returns the ranges as parameters of claim.sql. With `narrow`, the claim reads only one row of each range."""
    return {
        "destinations": [r.destination for r in ranges],
        "priorities": [r.priority for r in ranges],
        "retries": [r.retries for r in ranges],
        "free": [r.free for r in ranges],
        "retries_free": [r.retries_free for r in ranges],
        "batch_sizes": [1 if single_row else r.batch_size for r in ranges],
        "after_run_at": [r.after.run_at for r in ranges],
        "after_id": [r.after.id for r in ranges],
        "max_bytes": [r.payload_bytes for r in ranges],
    }


def _claimed(rows: Sequence[Row], locked_by: str, sent_s: float, source: str) -> ClaimResult:
    """Converts the rows of claim.sql, which was sent as `locked_by` at `sent_s` (monotonic).

    Rows with an id are started jobs, the others are scanned ranges.
    """
    jobs, scanned = list[Job](), list[ScannedRange]()
    for row in rows:
        if row.id is None:
            last = Cursor(row.last_run_at, row.last_id)
            scanned.append(ScannedRange(row.range_destination, row.range_priority, row.scanned, last, row.retries))
        else:
            jobs.append(job_from_row(row, locked_by, sent_s, source))
    return ClaimResult(jobs, scanned)


def _claimed_few(
    rows: Sequence[Row], locked_by: str, sent_s: float, source: str, *, width: int
) -> tuple[list[Job], bool]:
    """Converts the rows of claim_fast.sql to the started jobs, and whether others may be due."""
    jobs = [job_from_row(row, locked_by, sent_s, source) for row in rows if row.id is not None]
    due = rows[0].due
    return jobs, due >= width or due > len(jobs)


def _first_due(rows: Sequence[Row]) -> PollResult:
    """Converts the rows of first_due.sql. Its last row has what concerns all ranges."""
    *due, last = rows
    found = [FirstDue(row.destination, row.priority, row.retries, Cursor(row.run_at, row.id - 1)) for row in due]
    return PollResult(found, math.inf if last.next_due_s is None else last.next_due_s, set(last.retrying or ()))
