"""The statements that find and claim waiting retries for early tries. Arguments and results are values."""

import math
import random
import time
from collections.abc import Sequence
from dataclasses import replace

from relay.database.row import Row
from relay.database.statements import Parameters
from relay.engine.early.history import Failures, History, judged
from relay.engine.early.plan import Candidate, Page, Position
from relay.engine.owner import LeaseOwner, leased_job
from relay.model.delivery import Job, Way
from relay.model.destination import Destination
from relay.slices import slices

_PAGE = 1_000
# A job that is due so soon is not worth a further request.
_SOON_S = 10.0


class EarlyStore:
    """Starts early tries under leases of `owner`."""

    def __init__(self, owner: LeaseOwner, rng: random.Random) -> None:
        self._owner = owner
        self._database = owner.database
        self._rng = rng

    async def page(self, destination: Destination, after: Position, *, width: int = _PAGE) -> Page:
        """Reads the next `width` waiting retries of a destination, and returns those that may be tried early."""
        [rows] = await self._database.transact(("early_candidates", page_parameters(destination, after, width)))
        now_s = time.monotonic()
        jobs = [
            job
            async for some in slices(rows)
            for row in some
            if row.may_try and (job := _history(row, destination, now_s, self._rng.random()))
        ]
        return Page(jobs, rows[-1].into(Position) if len(rows) == width else None)

    async def claim(
        self, destination: Destination, candidates: Sequence[Candidate], *, jobs: int
    ) -> tuple[list[Job], bool]:
        """Starts the first so many `jobs` of the candidates that still wait, and are the holders of their lanes.

        Also returns whether `max_in_flight_total` has allowed fewer. Raises one of CONFLICTS at the first conflict.
        """
        owner = self._owner
        with owner.new_lease() as locked_by:
            sent_s = time.monotonic()
            claim = {
                "destination": destination.name,
                "ids": [each.id for each in candidates],
                "claims": [each.claims for each in candidates],
                "jobs": jobs,
                "locked_by": locked_by,
                "lease_s": owner.lease_s,
            }
            if destination.max_in_flight_total is None:
                [rows], allowed = await self._database.transact(("claim_early", claim)), jobs
            else:
                rows, allowed = await self._claim_within(destination, claim, jobs)
            early = {each.id: each.early for each in candidates}
            started = [
                replace(
                    leased_job(row, locked_by, sent_s, owner.source),
                    early=early[row.id],
                    planned_s=sent_s + row.planned_in_s,
                )
                for row in rows
            ]
        return started, allowed < jobs

    async def _claim_within(self, destination: Destination, claim: Parameters, jobs: int) -> tuple[list[Row], int]:
        """Claims as far as the limit for the whole fleet allows, and returns how many jobs that is."""
        names = {"names": [destination.name]}
        async with self._database.transaction(patient=False) as transaction:
            if not await transaction.fetch("total_locks", names):
                return [], 0
            [left] = await transaction.fetch("total_left", {**names, "totals": [destination.max_in_flight_total]})
            allowed = min(jobs, left.jobs)
            return await transaction.fetch("claim_early", {**claim, "jobs": allowed}) if allowed else [], allowed


def _history(row: Row, destination: Destination, now_s: float, rank: float) -> History | None:
    """Judges a row of early_candidates.sql. After the clock was set back, a failure may lie in the future."""
    failures = [
        Failures(
            Way(error_class if status is None else status, wait_s is not None),
            attempts,
            first_s=now_s + first_s,
            last_s=now_s + min(0.0, last_s),
            delivered_s=-math.inf if delivered_s is None else now_s + min(0.0, delivered_s),
            retry_after_s=wait_s or 0.0,
            has_charged=has_charged,
        )
        for status, error_class, wait_s, attempts, has_charged, first_s, last_s, delivered_s in row.failures or ()
    ]
    job = History(row.id, row.claims, row.uncharged, rank, None, now_s + row.first_in_s)
    return judged(job, failures, destination, row.max_attempts)


def page_parameters(destination: Destination, after: Position, width: int) -> Parameters:
    """Returns the parameters of early_candidates.sql."""
    return {
        **after._asdict(),
        "destination": destination.name,
        "width": width,
        "soon_s": _SOON_S,
        "deadline_s": destination.deadline_s,
        "max_attempts": destination.retry.max_attempts,
    }
