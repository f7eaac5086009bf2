"""The statements that renew leases, and that find and reclaim those which have expired."""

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
    """Renews the leases of `owner`, and reclaims those of any replica."""

    def __init__(self, owner: LeaseOwner) -> None:
        self.database = owner.database
        self.lease_s = owner.lease_s

    async def renew(self, tokens: Sequence[FencingToken]) -> tuple[set[int], set[int]]:
        """Extends leases. Returns the ids of those extended and of those lost.

        Ids in neither set have a locked row, and can be tried again.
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
        """Returns claims with an expired lease whose row is not locked, at most `limit` of each destination.

        Also returns for how many seconds no lease can expire: a third of a lease if no job is running, otherwise 0.
        """
        parameters = {"destinations": [each.name for each in destinations], "limit": limit}
        [found] = await self.database.transact(("expired_leases", parameters))
        if found == [(None, None, None)]:
            return [], self.lease_s / 3
        return [(id_, claims, locked_by) for id_, claims, locked_by in found], 0.0

    async def expired_ids(self, names: Sequence[str], *, limit: int) -> list[int]:
        """Returns the ids of jobs with an expired lease, at most `limit` of each of these destinations."""
        return [
            row.id for row in await self.database.fetch("expired_ids", {"destinations": list(names), "limit": limit})
        ]

    async def still_expired(self, ids: Sequence[int]) -> list[FencingToken]:
        """Returns the claims of those of these jobs whose lease is expired and whose row is not locked."""
        [found] = await self.database.transact(("still_expired", {"ids": list(ids)})) if ids else [[]]
        return [(id_, claims, locked_by) for id_, claims, locked_by in found]

    async def reclaim(
        self, destinations: Sequence[Destination], expired: Collection[FencingToken]
    ) -> list[ReclaimedJob]:
        """Reclaims the jobs of these claims if their leases are still expired. Locked jobs are left as they are."""
        policy = {**policy_parameters(destinations), "lease_s": self.lease_s}

        async def reclaim_some(some: Sequence[FencingToken], *, wait_for_locks: bool) -> list[ReclaimedJob]:
            async with self.database.transaction(wait_for_locks=wait_for_locks) as transaction:
                found = await transaction.fetch("reclaim", {**token_parameters(some), **policy})
                reclaimed = [row.into(ReclaimedJob) for row in found]
                if dead := [job.id for job in reclaimed if job.status == "dead"]:
                    await transaction.fetch("dead_events", {"ids": dead, "required": False})
                touched = {(job.destination, job.entity_key) for job in reclaimed if job.entity_key is not None}
                unblocked = await lanes.unblock(transaction, touched)
            await notify_replicas(self.database, (destination for destination, _ in unblocked))
            return reclaimed

        return await apply_skipping_locked(sorted(expired), reclaim_some)


def policy_parameters(destinations: Sequence[Destination]) -> Parameters:
    """Returns the policy of each destination for reclaim.sql."""
    return {
        "destinations": [d.name for d in destinations],
        "max_attempts": [d.retry.max_attempts for d in destinations],
        "blocks": [d.on_dead == "block" for d in destinations],
    }
