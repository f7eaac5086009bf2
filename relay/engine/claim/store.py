"""The statements that find due jobs, and that take, renew and end their leases. Arguments and results are values."""

import contextlib
import itertools
import operator
import time
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import replace

from relay.database.bisect import bisect
from relay.database.connection.faults import CONFLICTS, lacks_memory
from relay.database.connection.pool import Database
from relay.database.row import Row
from relay.database.statements import Parameters
from relay.database.wake import wake
from relay.endpoints import outcome as endpoint_attempt
from relay.engine.lanes import locking as lanes
from relay.engine.settle import store as rows
from relay.model.claim import Capacity, Claimed, Cursor, FirstDue, Range, Reclaimed, Settled
from relay.model.delivery import Job, Settlement, Token
from relay.model.destination import Destination
from relay.model.endpoints import EndpointPolicy
from relay.model.notification import Producers

_CLAIM_TRIES = 4
# One series for the process, since a database that leaves and joins again gets a new store.
_SERIALS = itertools.count(1)


class Store:
    """The statements of one replica.

    `locked_by` is the name of this replica, which no other process may ever use. The column `locked_by` has that name,
    a space, and the serial number of the statement that took the lease. So no two leases are equal, even if a crash of
    the database loses one. Without `keep_done` a settle deletes delivered jobs. With `endpoints` it also
    writes what attempts say about endpoints.

    `on_unread` gets the `locked_by` of a statement that may have started jobs, if there was no memory for its result.
    `name` is that of the database, if there are several.
    """

    def __init__(
        self,
        database: Database,
        *,
        locked_by: str,
        lease_s: float,
        keep_done: bool = True,
        endpoints: EndpointPolicy | None = None,
        on_unread: Callable[[str], None] = lambda _locked_by: None,
        name: str = "",
    ) -> None:
        self._on_unread = on_unread
        self.database = database
        self._endpoints = endpoints
        #: Whether delivered jobs stay in the table.
        self.keep_done = keep_done
        self._replica = locked_by
        self._name = name
        #: How long a claim of this replica is valid.
        self.lease_s = float(lease_s)

    async def claim(self, ranges: Sequence[Range], *, payload_bytes: int) -> Claimed:
        """Starts due jobs of `ranges`, up to each destination's free capacity and `payload_bytes` of payloads in all.

        Another claim may be starting a job of the same lane, if a lower id was committed late. After such a conflict
        this tries again. The last tries read only one row of each range. Raises one of CONFLICTS if all tries fail.
        """

        async def execute(lease: Parameters, *, narrow: bool) -> list[Row]:
            parameters = {**rows.claim_parameters(ranges, narrow=narrow), **lease}
            [found] = await self.database.transact(("claim", parameters))
            return found

        return await self._claim(execute, payload_bytes)

    async def claim_within(self, totals: Mapping[str, int], ranges: Sequence[Range], *, payload_bytes: int) -> Claimed:
        """Starts due jobs as `claim` does, for destinations that have a limit for the whole fleet.

        `totals` says for each destination how many jobs all replicas together may run.
        """
        left: dict[str, int | None] = {}

        async def execute(lease: Parameters, *, narrow: bool) -> list[Row]:
            async with self.database.transaction(patient=False) as transaction:
                names = [name for (name,) in await transaction.fetch("total_locks", {"names": list(totals)})]
                limits = {"names": names, "totals": [totals[name] for name in names]}
                left.update({**dict.fromkeys(totals), **dict(await transaction.fetch("total_left", limits))})
                some = [replace(r, free=min(r.free, free)) for r in ranges if (free := left[r.destination])]
                parameters = {**rows.claim_parameters(some, narrow=narrow), **lease}
                return await transaction.fetch("claim", parameters) if some else []

        return replace(await self._claim(execute, payload_bytes), left=left)

    async def claim_few(self, name: str, *, width: int) -> tuple[list[Job], bool]:
        """Starts due jobs of a destination, at most `width` in each of its eight ranges.

        Also returns whether `claim` may find more. Raises one of CONFLICTS at the first conflict.
        """
        with self._lease() as locked_by:
            sent_s = time.monotonic()
            claim = {"destination": name, "width": width, "locked_by": locked_by, "lease_s": self.lease_s}
            [found] = await self.database.transact(("claim_few", claim))
            return rows.claimed_few(found, locked_by, sent_s, self._name, width=width)

    async def _claim(self, execute: Callable[..., Awaitable[Sequence[Row]]], payload_bytes: int) -> Claimed:
        """Executes claim.sql with a new lease, and tries again after a conflict."""
        tries = 1
        while True:
            try:
                with self._lease() as locked_by:
                    sent_s = time.monotonic()
                    lease = {"locked_by": locked_by, "lease_s": self.lease_s, "payload_bytes": payload_bytes}
                    return rows.claimed(await execute(lease, narrow=tries > 2), locked_by, sent_s, self._name)
            except CONFLICTS:
                if tries == _CLAIM_TRIES:
                    raise
            tries += 1

    async def first_due(self, known: Sequence[str] = ()) -> tuple[list[FirstDue], float]:
        """Returns the ranges with due rows, and the seconds until the next job becomes due.

        The seconds are infinite if no job is scheduled. Paused destinations are left out, as are the `known` ones.
        """
        [found] = await self.database.transact(("first_due", {"known": list(known)}))
        return rows.first_due(found)

    async def last_due(self, capacities: Mapping[str, Capacity]) -> list[FirstDue]:
        """Returns the position before the newest due job that each of these capacities asks for."""
        parameters = {
            "destinations": list(capacities),
            "retries": [each.retries > 0 for each in capacities.values()],
            "within_s": [each.newest_s for each in capacities.values()],
        }
        [found] = await self.database.transact(("last_due", parameters))
        return [FirstDue(row.destination, row.priority, row.retries, Cursor(row.run_at, row.id)) for row in found]

    async def newest_due(self, *, limit: int) -> list[str]:
        """Returns the destinations that have a due job among the newest `limit` jobs, unless they are paused."""
        [found] = await self.database.transact(("newest_due", {"limit": limit}))
        return [name for (name,) in found]

    async def set_idle(self, *, idle: bool) -> None:
        """Raises or lowers the idle flag. While it is raised, producers send a NOTIFY for each new job."""
        await self.database.transact(("idle", {"idle": idle}))

    async def producers(self, *, after_id: int | None) -> Producers:
        """Returns what producers have done since the highest job id was `after_id`, or else in the last second."""
        [row] = await self.database.fetch("producers", {"after_id": after_id})
        return row.into(Producers)

    async def settle(self, settlements: Sequence[Settlement], *, patient: bool = True) -> Settled:
        """Writes outcomes and advances their lanes, in one transaction and one round trip.

        The outcome of a claim that is no longer this replica's changes nothing and is missing from the result.

        A `patient` settle waits 500 ms for a row that another session has locked, any other 20 ms. After that it raises
        one of CONFLICTS and writes nothing. A `patient` settle also does so if an event cannot be written.

        Either all or none of the jobs are `discarded`: one statement writes them, so that it locks in the order of ids.
        """
        with self._lease() as locked_by:
            return await self._settle(settlements, locked_by, patient=patient)

    async def _settle(self, settlements: Sequence[Settlement], locked_by: str, *, patient: bool) -> Settled:
        batch = sorted(settlements, key=operator.attrgetter("job.id"))
        touched = rows.lanes_of(batch)
        lease = {"locked_by": locked_by, "lease_s": self.lease_s}
        lanes_touched = {**rows.lane_parameters(touched, settled=True), **lease}
        advance = [("settle_lanes", lanes_touched)] if touched else []
        if any(s.discard for s in batch):
            sent_s, discards = time.monotonic(), rows.discarded_parameters(batch, patient=patient)
            ours, *found = await self.database.transact(("settle_discarded", discards), *advance)
            settled = rows.settled(ours, found[0] if touched else [], batch, locked_by, sent_s, self._name)
            return rows.with_discarded(settled, ours)
        written = rows.outcome_parameters(batch, keep_done=self.keep_done, patient=patient)
        outcomes = {**written, **rows.failure_parameters(batch), "replica": self._replica}
        gone = {s.job.destination: s.failure.detail for s in batch if s.pauses and s.failure}
        pauses = [("pause", {"name": name, "why": why, "actor": self._replica}) for name, why in sorted(gone.items())]
        dead = [s.job.id for s in batch if s.status == "dead"]
        # Before the pauses, whose events are required too.
        events = [("dead_events", {"ids": dead, "required": patient})] if dead or gone else []
        # Before the lanes advance, so that a job which starts there gets the endpoint's new version.
        health = self._endpoint_outcomes(settlements)
        sent_s = time.monotonic()
        ours, *found = await self.database.transact(("settle", outcomes), *health, *advance, *events, *pauses)
        # Other replicas may be able to send released jobs sooner, and those of an endpoint that was probing. Only such
        # jobs cost this second round trip.
        sendable = [s for s in batch if (s.health.reopens if s.health else not (s.charged or s.pauses))]
        await wake(self.database, [s.job.destination for s in sendable])
        probe_in_s = found.pop(0)[0].probe_in_s if health else None
        settled = rows.settled(ours, found[0] if touched else [], batch, locked_by, sent_s, self._name)
        return settled if probe_in_s is None else replace(settled, probe_in_s=probe_in_s)

    def _endpoint_outcomes(self, settlements: Sequence[Settlement]) -> list[tuple[str, Parameters]]:
        if self._endpoints is None or not (found := endpoint_attempt.outcomes(settlements)):
            return []
        return [("endpoint_outcomes", {**rows.endpoint_parameters(found, self._endpoints), "actor": self._replica})]

    async def renew(self, tokens: Sequence[Token]) -> tuple[set[int], set[int]]:
        """Extends leases. Returns the ids of those extended and of those lost.

        Ids in neither set have a locked row, and can be tried again.
        """
        leases = rows.token_parameters(tokens)
        [extended] = await self.database.transact(("renew", {**leases, "lease_s": self.lease_s}))
        renewed = {id_ for (id_,) in extended}
        if len(renewed) == len(tokens):
            return renewed, set()
        [lost] = await self.database.transact(("lost_leases", leases))
        return renewed, {id_ for (id_,) in lost}

    async def unread(self, locked_by: Sequence[str]) -> list[Job]:
        """Returns the jobs that these statements have started, without their content: they can only be released."""
        [found] = await self.database.transact(("unread", {"locked_by": list(locked_by)}))
        return [rows.without_content(row) for row in found]

    async def expired_leases(self, destinations: Sequence[Destination], *, limit: int) -> tuple[list[Token], float]:
        """Returns claims with an expired lease whose row is not locked, at most `limit` of each destination.

        Also returns for how many seconds no lease can expire: a third of a lease if no job is running, otherwise 0.
        """
        parameters = {"destinations": [each.name for each in destinations], "limit": limit}
        [found] = await self.database.transact(("expired_leases", parameters))
        if found == [(None, None, None)]:
            return [], self.lease_s / 3
        return [(id_, claims, locked_by) for id_, claims, locked_by in found], 0.0

    async def still_expired(self, ids: Sequence[int]) -> list[Token]:
        """Returns the claims of those of these jobs whose lease is expired and whose row is not locked."""
        [found] = await self.database.transact(("still_expired", {"ids": list(ids)})) if ids else [[]]
        return [(id_, claims, locked_by) for id_, claims, locked_by in found]

    async def reclaim(self, destinations: Sequence[Destination], expired: Collection[Token]) -> list[Reclaimed]:
        """Reclaims the jobs of these claims if their leases are still expired. Locked jobs are left as they are."""
        policy = {**rows.policy_parameters(destinations), "lease_s": self.lease_s}

        async def reclaim_some(some: Sequence[Token], *, patient: bool) -> list[Reclaimed]:
            async with self.database.transaction(patient=patient) as transaction:
                found = await transaction.fetch("reclaim", {**rows.token_parameters(some), **policy})
                reclaimed = [row.into(Reclaimed) for row in found]
                if dead := [job.id for job in reclaimed if job.status == "dead"]:
                    await transaction.fetch("dead_events", {"ids": dead, "required": False})
                touched = {(job.destination, job.entity_key) for job in reclaimed if job.entity_key is not None}
                unblocked = await lanes.unblock(transaction, touched)
            await wake(self.database, (destination for destination, _ in unblocked))
            return reclaimed

        return await bisect(sorted(expired), reclaim_some)

    @contextlib.contextmanager
    def _lease(self) -> Iterator[str]:
        """Yields the `locked_by` for the leases of one statement, a new one each time that it is sent."""
        locked_by = f"{self._replica} {next(_SERIALS):x}"
        try:
            yield locked_by
        except Exception as error:
            if lacks_memory(error):
                self._on_unread(locked_by)
            raise
