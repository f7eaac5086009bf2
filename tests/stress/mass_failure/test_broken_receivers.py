"""A large number of failing receivers does not delay healthy ones."""

import resource
import statistics

import pytest

from relay.local.sandbox import Sandbox
from relay.model.destination import Destination
from tests.stress.mass_failure.scenario import CONTROL, WITH_FAILURES, Plan, find_violations, measure
from tests.stress.mass_failure.traffic import Destinations, start_traffic
from tests.support import external_tools
from tests.support.cases import long_except
from tests.support.postgres import Postgres
from tests.support.queries import until

pytestmark = [pytest.mark.timed, pytest.mark.linux, pytest.mark.usefixtures("_enough_files")]

# 4,096 is Linux's default hard limit. With 1,024 files, a replica has fewer slots than there are hanging destinations.
ENOUGH_FILES, FEW_FILES = 4_096, 1_024
DEADLINE_S = Destination("", "").deadline_s
ALL_TRIED = "SELECT count(DISTINCT destination) = %s FROM outbox.job WHERE claims > 0"


@pytest.fixture(scope="module")
def _enough_files():
    """Raises the open file limit, because this process holds the receiver end of both replicas' connections."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard < 2 * ENOUGH_FILES:
        external_tools.skip_or_fail(
            f"the hard limit of open files is {hard}; raise it with `ulimit -Hn {2 * ENOUGH_FILES}`"
        )
    resource.setrlimit(resource.RLIMIT_NOFILE, (2 * ENOUGH_FILES, hard))
    yield
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


@pytest.fixture(scope="module")
def durable():
    """A PostgreSQL server with default settings, so commits wait for the WAL flush."""
    with Sandbox() as sandbox, Postgres(sandbox, tcp=True) as postgres:
        yield postgres


async def test_40_hanging_receivers_and_a_low_file_limit_delay_jobs_by_at_most_half_of_deadline_s(
    sandbox, durable, report
):
    # Each healthy destination is measured on its first jobs. Using five keeps one machine stall from moving the median.
    names = Destinations([f"healthy-{n}" for n in range(5)], hanging=[f"hangs-{n}" for n in range(40)])
    async with start_traffic(sandbox, durable, names, backlog=100, hard_limit=FEW_FILES) as traffic:
        await until(traffic.connection, ALL_TRIED, len(names.hanging))
        slowest_s = []
        for name in names.healthy:
            jobs = await traffic.commit(name, 20)
            slowest_s.append(round(max(await traffic.waits_s(jobs, DEADLINE_S)), 3))
            traffic.count_files()
        report(f"the longest wait of each healthy destination in s: {slowest_s}; {traffic.most_files} files")

        assert await traffic.charged() == 0
        assert statistics.median(slowest_s) <= 1
        assert max(slowest_s) <= DEADLINE_S / 2


@pytest.mark.parametrize("files", long_except([ENOUGH_FILES, FEW_FILES], ENOUGH_FILES))
async def test_2000_failing_destinations_do_not_delay_healthy_ones(files, sandbox, durable, length, report):
    if length.is_short:
        # Run both concurrently, so that machine noise affects them equally.
        plan = Plan(files, deadline_s=8, backlog=20, per_s=100, turns=8, turn_s=1.25)
        crowd, control = await measure(sandbox, durable, plan, WITH_FAILURES, CONTROL)
    else:
        # Run them sequentially, so that the mass failure cannot slow down the control.
        plan = Plan(files, deadline_s=15, backlog=100, per_s=100, turns=6, turn_s=5)
        [crowd] = await measure(sandbox, durable, plan, WITH_FAILURES)
        [control] = await measure(sandbox, durable, plan, CONTROL)
    report(f"{plan}\ncrowd:   {crowd}\ncontrol: {control}")
    report(f"the p99 is {crowd.p99_ms / control.p99_ms:.2f} times the control's")
    report(f"PostgreSQL's CPU time is {crowd.postgres_ms_a_job / control.postgres_ms_a_job:.2f} times the control's")

    assert find_violations(plan, crowd, control, noisy=length.is_short) == []


async def test_mass_failure_raises_median_latency_at_most_10x_when_notify_is_off(sandbox, durable, report):
    plan = Plan(ENOUGH_FILES, deadline_s=8, backlog=20, per_s=100, turns=8, turn_s=1.25, notify=False)
    crowd, control = await measure(sandbox, durable, plan, WITH_FAILURES, CONTROL)
    report(f"crowd:   {crowd}\ncontrol: {control}")

    assert crowd.p50_ms <= 10 * control.p50_ms
