"""Very long lanes, and very many lanes."""

from collections.abc import Iterator
from contextlib import closing

import pytest

from relay.database.statements import Parameters
from relay.engine.claim.store import claim_parameters
from relay.engine.lanes.locking import lane_parameters
from tests.support.engine.jobs import LEASE_S, Jobs, claim, claim_ids, done, ranges, retry
from tests.support.engine.lane import deliver
from tests.support.engine.plan import Planner, buffers
from tests.support.engine.store import Store

pytestmark = pytest.mark.slow

FEW, MANY = 100, 100_000
LEASE: Parameters = {"locked_by": "first", "lease_s": LEASE_S}
CLAIM: Parameters = {**claim_parameters(ranges(), single_row=False), **LEASE, "payload_bytes": 1 << 28}
GO_ON: Parameters = {**lane_parameters({("a", "hot"): True}), **LEASE}
# The indexes of the larger table have one or two more levels, for each of the few lookups.
DEEPER = 20
# With `claims` above zero the constraints on input do not apply.
FILL = """
INSERT INTO outbox.job (destination, topic, entity_key, payload, claims, status, run_at)
SELECT 'a', 't', {key}, '{{}}', 1, '{status}', now() + {due} FROM generate_series(1, {count}) n
"""


@pytest.fixture
def planner(database: str) -> Iterator[Planner]:
    """Explains statements."""
    with closing(Planner(database)) as planner:
        yield planner


def cost(planner: Planner, name: str, parameters: Parameters) -> int:
    """Returns the pages that one execution touches, and rolls it back."""
    for _ in range(2):
        with planner.use_statistics("never analysed"):
            touched = buffers(planner.explain(name, parameters, "generic", analyze=True))
    return touched


async def fill(jobs: Jobs, **values: object) -> None:
    """Inserts many jobs at once."""
    await jobs.connection.execute("SET session_replication_role = replica")
    await jobs.connection.execute(FILL.format(**values).encode())
    await jobs.connection.execute("SET session_replication_role = origin")


async def test_a_lane_with_100000_jobs_costs_no_more_than_a_short_one(
    store: Store, jobs: Jobs, planner: Planner
) -> None:
    head = await jobs.add("hot")
    await store.settle([retry((await claim(store))[0])])
    quiet = [await jobs.add(f"quiet {lane}") for lane in range(10)]
    # A due job of the lane, so that a claim looks up the holder.
    await jobs.add("hot")
    costs: dict[int, tuple[int, int]] = {}
    for size in (FEW, MANY):
        await fill(jobs, key="'hot'", status="blocked", due="interval '0'", count=size)
        costs[size] = cost(planner, "claim", CLAIM), cost(planner, "settle_lanes", GO_ON)
    assert all(many <= 1.5 * few + DEEPER for few, many in zip(costs[FEW], costs[MANY], strict=True)), costs
    # The other lanes are not affected, and this one starts one job at a time.
    assert await claim_ids(store) == quiet
    await jobs.change(head, "run_at = now()")
    [running] = await claim(store)
    assert running.id == head
    [started] = (await store.settle([done(running, chain=True)])).started
    assert started.entity_key == "hot"


async def test_a_claim_is_not_slowed_by_100000_lanes_in_backoff(store: Store, jobs: Jobs, planner: Planner) -> None:
    quiet = await jobs.add("quiet")
    costs: dict[int, int] = {}
    for size in (FEW, MANY):
        await fill(jobs, key=f"'e{size} ' || n", status="pending", due="interval '1 day'", count=size)
        costs[size] = cost(planner, "claim", CLAIM)
    assert costs[MANY] <= 1.5 * costs[FEW] + DEEPER, costs
    assert await deliver(store) == [quiet]
