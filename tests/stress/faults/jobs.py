"""Inserts jobs for replicas that run short of a resource, and checks that the jobs are still delivered correctly."""

import asyncio
import time
from dataclasses import dataclass

from aiohttp import web

from tests.stress.chaos.oracle import overlapping_work
from tests.support import oracle
from tests.support.configuration import Groups
from tests.support.installation import Replica
from tests.support.queries import Connection, column, value
from tests.support.receiver import Arrival, Receiver
from tests.support.waiting import eventually

LEASE_S, DEADLINE_S, SWEEP_S = 8.0, 2.0, 0.5
# Maximum recovery time for a job that a replica abandoned. The lease expires, the next sweep notices it, and a sweep 2
# s later reclaims the job. The new attempt may then take the whole deadline.
BACK_S = LEASE_S + 2 * SWEEP_S + 2.0 + DEADLINE_S
SETTINGS: Groups = {
    "replica": {"lease_s": LEASE_S, "poll_s": 0.2, "drain_s": 8, "termination_grace_s": 18},
    "retention": {"sweep_s": SWEEP_S},
    "defaults": {"deadline_s": DEADLINE_S, "retry": {"max_attempts": 200, "base_s": 0.1, "factor": 1, "jitter": 0.5}},
}
_INSERT = b"""
INSERT INTO outbox.job (topic, destination, entity_key, payload)
SELECT 't', %s, CASE WHEN n %% 2 = 0 THEN 'lane-' || n %% 5 END, to_json(repeat('x', %s)) FROM generate_series(1, %s) n
RETURNING id
"""
_UNDONE = "SELECT count(*) FROM outbox.job WHERE destination = 'shop' AND status <> 'done'"
_ATTEMPTS_WITHOUT_RESPONSE = "SELECT count(*) FROM outbox.attempt WHERE status IS NULL"


async def respond_slowly(_: Arrival) -> web.StreamResponse:
    """Returns 204 after a short delay, so that many requests are in flight concurrently."""
    await asyncio.sleep(0.3)
    return web.Response(status=204)


async def stop_replica(replica: Replica) -> int:
    """Sends SIGTERM and returns the exit code. The replica must exit within 30 s."""
    return await asyncio.wait_for(replica.stop(), 30)


@dataclass
class Jobs:
    """Inserts and checks the jobs of the destination `shop`."""

    connection: Connection
    receiver: Receiver

    @property
    def destinations(self) -> Groups:
        """The `destinations` section of the configuration."""
        return {"shop": {"url": self.receiver.url()}}

    async def insert(self, jobs: int, *, payload_bytes: int = 10, destination: str = "shop") -> list[int]:
        """Inserts `jobs` jobs, half of them spread over five lanes, and returns their ids."""
        rows = await self.connection.execute(_INSERT, [destination, payload_bytes, jobs])
        return [id_ for [id_] in await rows.fetchall()]

    async def all_done(self, replica: Replica, within_s: float = 90.0) -> None:
        """Waits until every job is done. Fails if the replica exits first."""

        async def are_done() -> bool:
            undone = await value(self.connection, _UNDONE)
            assert replica.is_alive or not undone
            return not undone

        await eventually(are_done, "all jobs to be done", within_s=within_s, every_s=0.05)

    async def recovers(self, within_s: float = BACK_S) -> str:
        """Inserts a job and checks that the receiver accepts it within `within_s`. Returns a line for the report."""
        since_s = time.monotonic()
        [job] = await self.insert(1)
        await self.receiver.wait_until(lambda all_: any(a.status == 204 and a.sequence == job for a in all_), within_s)
        return f"recovered in {time.monotonic() - since_s:.1f} s (bound {within_s:g} s)"

    async def verify(self) -> str:
        """Checks the received requests against the job table after all jobs are done. Returns a line for the report.

        The number of duplicates must not exceed the number of attempts that got no response.
        """
        jobs = {*await column(self.connection, "SELECT id FROM outbox.job WHERE destination = 'shop'")}
        requests = oracle.from_arrivals(self.receiver.arrivals)
        assert oracle.lost(requests, jobs) == []
        assert {each.job for each in requests} <= jobs
        assert oracle.inversions(requests) == []
        assert overlapping_work(requests) == []
        again = sum(each.is_accepted for each in oracle.duplicates(requests))
        without_response = await value(self.connection, _ATTEMPTS_WITHOUT_RESPONSE)
        assert again <= without_response
        return f"{len(jobs)} jobs, {again} duplicates (bound {without_response})"
