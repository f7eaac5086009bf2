"""Memory usage of replicas that deliver a large backlog."""

import asyncio
import resource
from pathlib import Path

import pytest

from tests.support.installation import Installation, Replica
from tests.support.queries import Connection, until
from tests.support.sink import RESPONSE, Sink, header, listening

pytestmark = pytest.mark.slow

# Measure from FEW jobs on: memory grows at first, until the connections are open and the outcome queue is full.
FEW, ALL = 5_000, 15_000
# Allow 800 bytes of growth per job delivered between the two measurements.
GROWTH_MIB = (ALL - FEW) * 800 / 2**20


def resident_mib(replica: Replica) -> float:
    """The resident memory of the process, from /proc."""
    pages = int(Path(f"/proc/{replica.process.pid}/statm").read_text().split()[1])
    return pages * resource.getpagesize() / 2**20


@pytest.mark.long
@pytest.mark.linux
async def test_memory_does_not_grow_with_the_jobs_delivered(installation: Installation, connection: Connection) -> None:
    requests = 0
    jobs: set[int] = set()
    milestones = [FEW, ALL]
    requests_at_milestone: asyncio.Queue[int] = asyncio.Queue()

    def take(sink: Sink, head: bytes, _request: bytes) -> None:
        nonlocal requests
        sink.transport.write(RESPONSE)
        requests += 1
        jobs.add(int(header(head, b"relay-sequence")))
        if milestones and len(jobs) >= milestones[0]:
            milestones.pop(0)
            requests_at_milestone.put_nowait(requests)

    async with listening(take) as port:
        installation.configure({"shop": {"url": f"http://127.0.0.1:{port}/", "max_in_flight": 128}})
        replicas = await installation.start_two()
        # A replica hashes its configuration when it first sees another replica, which briefly takes 16 MiB.
        await until(connection, "SELECT count(fingerprint) = 2 FROM outbox.replica")
        await connection.execute(
            "INSERT INTO outbox.job (topic, destination, payload)"
            " SELECT 't', 'shop', to_json(n) FROM generate_series(1, %s) n",
            (ALL,),
        )
        await requests_at_milestone.get()
        early = [resident_mib(replica) for replica in replicas]
        sent = await requests_at_milestone.get()
        late = [resident_mib(replica) for replica in replicas]
        # No replica was killed, so no job is sent twice.
        assert sent == ALL
        assert all(after - before < GROWTH_MIB for before, after in zip(early, late, strict=True)), (early, late)
        await until(connection, "SELECT count(*) = %s FROM outbox.job WHERE status = 'done'", ALL)
        assert [await replica.stop() for replica in replicas] == [0, 0]
