"""Fairness: while healthy backlogs keep a replica busy, a new job arrives within two rounds of deliveries.

In one round, each backlog gets one claim that fills its capacity.
"""

import asyncio
import time
from collections import Counter
from collections.abc import AsyncIterator, Collection, Sequence
from dataclasses import dataclass, field

import pytest

from tests.support.databases import connected
from tests.support.endpoints.installation import KEY, SECTION
from tests.support.installation import SECRET
from tests.support.queries import Connection, rows, value
from tests.support.sink import RESPONSE, Sink, header, listening, raise_open_file_limit
from tests.support.waiting import eventually

# A claim takes one job per slot, and prefetches at most six more per slot.
JOBS_A_SLOT = 7
_LATENCY_S = 0.01
_PATIENCE_S = 300
_INSERT = """
INSERT INTO outbox.job (topic, {column}, priority, payload)
SELECT 'order.paid', name, %s, '{{}}' FROM generate_series(1, %s), unnest(%s::text[]) name
RETURNING id
"""
_MARKED = "SELECT 1 FROM outbox.sample WHERE jsonb_typeof(mark) = 'object'"
_ADD_ENDPOINTS = "SELECT outbox.add_endpoint(name, %s || name, secret => %s) FROM unnest(%s::text[]) name"


@dataclass
class Crowd:
    """Inserts jobs and receives them. `positions` maps each job id to its position in arrival order."""

    connection: Connection
    url: str = ""
    positions: dict[int, int] = field(default_factory=dict)
    paths: Counter[bytes] = field(default_factory=Counter)

    def take(self, sink: Sink, head: bytes, _request: bytes) -> None:
        self.positions.setdefault(int(header(head, b"relay-sequence")), len(self.positions))
        self.paths[head.split(maxsplit=2)[1]] += 1
        asyncio.get_running_loop().call_later(_LATENCY_S, sink.transport.write, RESPONSE)

    async def insert(self, column: str, names: Sequence[str], jobs: int = 1, *, priority: int = 1) -> set[int]:
        return {id_ for (id_,) in await rows(self.connection, _INSERT.format(column=column), priority, jobs, names)}

    async def delivered(self, jobs: int) -> None:
        await eventually(lambda: len(self.positions) >= jobs, within_s=_PATIENCE_S)

    async def overtaking(self, ids: Collection[int]) -> int:
        """Waits for all of `ids`, and returns how many jobs arrived between now and the last of them."""
        before = len(self.positions)
        await eventually(lambda: all(id_ in self.positions for id_ in ids), within_s=_PATIENCE_S)
        return max(self.positions[id_] for id_ in ids) - before


@pytest.fixture
async def crowd(connection, installation) -> AsyncIterator[Crowd]:
    raise_open_file_limit()
    installation.base_settings = {}
    made = Crowd(connection)
    async with listening(made.take, backlog=4096) as port:
        made.url = f"http://127.0.0.1:{port}/"
        yield made


async def with_endpoints(crowd, installation, tenants):
    section = {key: SECTION[key] for key in ("keys", "topics", "egress", "insecure_http")}
    installation.environment["ENDPOINT_KEY"] = KEY
    installation.configure({}, endpoints={**section, "reveal": ["sequence"]})
    await installation.succeed("migrate")
    await installation.succeed("sync")
    await crowd.connection.execute(_ADD_ENDPOINTS, (crowd.url, SECRET, tenants))


async def test_default_priority_job_is_not_starved_by_higher_and_lower_priority_backlogs(crowd, installation, report):
    a_round = 8 * 64 * JOBS_A_SLOT  # Seven claims for the urgent backlog, and one for the other.
    installation.configure({"shop": {"url": crowd.url}})
    urgent = await crowd.insert("destination", ["shop"], 8 * a_round, priority=0)
    await crowd.insert("destination", ["shop"], 2 * a_round, priority=3)
    await installation.start()
    await crowd.delivered(a_round)

    waited = await crowd.overtaking(await crowd.insert("destination", ["shop"]))

    await crowd.delivered(4 * a_round)
    share = len(urgent & crowd.positions.keys()) / len(crowd.positions)
    report(f"behind {waited} jobs; a round has {a_round}; {share:.2f} of the deliveries were urgent")
    assert waited <= 2 * a_round
    assert 0.75 <= share < 1


async def test_quiet_tenants_are_not_starved_by_500_endpoints_with_backlogs(crowd, installation, report):
    busy, quiet = [f"busy-{n}" for n in range(500)], [f"quiet-{n}" for n in range(60)]
    a_round = len(busy) * 16  # With this many endpoints, few are fast enough to prefetch.
    await with_endpoints(crowd, installation, busy + quiet)
    await crowd.insert("tenant", busy, 300)
    await installation.start()
    await crowd.delivered(2 * a_round)
    served = len(crowd.paths)

    waited = await crowd.overtaking(await crowd.insert("tenant", quiet))

    report(f"the last was behind {waited} jobs; a round has {a_round}; two rounds had served {served} endpoints")
    assert waited <= 2 * a_round
    assert len(crowd.paths) == len(busy + quiet)


async def test_quiet_destination_is_not_starved_by_200_busy_ones_without_notify(crowd, installation, report):
    busy = [f"busy-{n}" for n in range(200)]
    a_round = len(busy) * 4 * JOBS_A_SLOT
    destinations = {name: {"url": crowd.url + name, "max_in_flight": 4} for name in [*busy, "quiet"]}
    installation.configure(destinations, replica={"notify": False})
    await crowd.insert("destination", busy, 200)
    await installation.start()
    await crowd.delivered(a_round)

    # The first job arrives while the destination is idle, and the others during the backoff after a claim.
    waited = [await crowd.overtaking(await crowd.insert("destination", ["quiet"])) for _ in range(3)]

    report(f"behind {waited} jobs; a round has {a_round}")
    assert max(waited) <= 2 * a_round


async def test_late_committed_endpoint_job_is_delivered_while_vacuum_is_blocked(crowd, installation, database, report):
    async def deliver_another() -> None:
        await crowd.overtaking(await crowd.insert("tenant", ["acme"]))

    async def late_job_has_arrived() -> bool:
        await deliver_another()
        return late in crowd.positions

    await with_endpoints(crowd, installation, ["acme"])
    async with connected(database) as producer, connected(database) as holder, holder.transaction():
        await holder.execute("SELECT pg_current_xact_id()")
        await crowd.insert("destination", ["nowhere"], 60_000)
        await crowd.connection.execute("DELETE FROM outbox.job")
        await installation.start()
        await eventually(lambda: rows(crowd.connection, _MARKED), within_s=_PATIENCE_S, every_s=0.5)
        async with producer.transaction():
            [late] = await Crowd(producer).insert("tenant", ["acme"])
            # 5 s exceeds every lookback window of claims and polls.
            while await value(producer, "SELECT clock_timestamp() < now() + interval '5 s'"):
                await deliver_another()
        committed_s = time.monotonic()

        await eventually(late_job_has_arrived, within_s=_PATIENCE_S)

        report(f"it arrived {time.monotonic() - committed_s:.1f} s after its commit")
        assert await rows(crowd.connection, _MARKED)
