"""Runs the SQL statements that renew leases, and that find and reclaim expired leases."""

from collections.abc import Collection, Sequence

from relay.database.bisect import apply_skipping_locked
from relay.database.statements import Parameters
from relay.database.wake import notify_replicas
from relay.engine.lanes import locking as lanes
from relay.engine.lease_owner import LeaseOwner, token_parameters
from relay.model.claim import ReclaimedJob
from relay.model.delivery import FencingToken
from relay.model.destination import Destination


class LeaseStore:
    """Renews `owner`'s leases, and reclaims expired leases regardless of which replica held them."""

    def __init__(self, owner: LeaseOwner) -> None:
        self.database = owner.database
        self.lease_s = owner.lease_s

    async def renew(self, tokens: Sequence[FencingToken]) -> tuple[set[int], set[int]]:
        """Extends leases, and returns two sets of job ids: the renewed leases and the lost leases.

        A job in neither set was skipped because its row is locked, and can be renewed later.
        """
        leases = token_parameters(tokens)
        [extended] = await self.database.transact(("renew", {**leases, "lease_s": self.lease_s}))
        renewed = {id_ for (id_,) in extended}
        if len(renewed) == len(tokens):
            return renewed, set()
        [lost] = await self.database.transact(("lost_leases", leases))
        return renewed, {id_ for (id_,) in lost}

    async def expired_leases(
        self, destinations: Sequence[Destination], *, limit: int
    ) -> tuple[list[FencingToken], float]:
        """Returns the fencing tokens of expired leases, up to `limit` per destination. Locked rows are skipped.

        Also returns the seconds during which no lease can expire, so that the caller need not check: a third of the
        lease duration if no job is running, and otherwise 0.
        """
        parameters = {"destinations": [destination.name for destination in destinations], "limit": limit}
        [rows] = await self.database.transact(("expired_leases", parameters))
        if rows == [(None, None, None)]:
            return [], self.lease_s / 3
        return [(id_, claims, locked_by) for id_, claims, locked_by in rows], 0.0

    async def expired_ids(self, names: Sequence[str], *, limit: int) -> list[int]:
        """Returns the ids of jobs with an expired lease, up to `limit` for each destination in `names`."""
        return [
            row.id for row in await self.database.fetch("expired_ids", {"destinations": list(names), "limit": limit})
        ]

    async def still_expired(self, ids: Sequence[int]) -> list[FencingToken]:
        """Returns the fencing tokens of the given jobs whose lease is still expired. Locked rows are skipped."""
        [rows] = await self.database.transact(("still_expired", {"ids": list(ids)})) if ids else [[]]
        return [(id_, claims, locked_by) for id_, claims, locked_by in rows]

    async def reclaim(
        self, destinations: Sequence[Destination], expired: Collection[FencingToken]
    ) -> list[ReclaimedJob]:
        """Reclaims the jobs in `expired` if their leases are still expired. Locked rows are skipped."""
        policy = {**policy_parameters(destinations), "lease_s": self.lease_s}

        async def reclaim_batch(batch: Sequence[FencingToken], *, wait_for_locks: bool) -> list[ReclaimedJob]:
            async with self.database.transaction(wait_for_locks=wait_for_locks) as transaction:
                rows = await transaction.fetch("reclaim", {**token_parameters(batch), **policy})
                reclaimed = [row.into(ReclaimedJob) for row in rows]
                if dead := [job.id for job in reclaimed if job.status == "dead"]:
                    await transaction.fetch("dead_events", {"ids": dead, "required": False})
                affected_lanes = {(job.destination, job.entity_key) for job in reclaimed if job.entity_key is not None}
                unblocked = await lanes.unblock(transaction, affected_lanes)
            await notify_replicas(self.database, (destination for destination, _ in unblocked))
            return reclaimed

        return await apply_skipping_locked(sorted(expired), reclaim_batch)


def policy_parameters(destinations: Sequence[Destination]) -> Parameters:
    """Returns each destination's `max_attempts` and `on_dead` settings as array parameters for reclaim.sql."""
    return {
        "destinations": [d.name for d in destinations],
        "max_attempts": [d.retry.max_attempts for d in destinations],
        "blocks": [d.on_dead == "block" for d in destinations],
    }
