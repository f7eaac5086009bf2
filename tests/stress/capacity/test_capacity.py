"""Flow control against real receivers, with default settings.

For a receiver without a limit, capacity is set by the relay's slots. Most cases are mostly idle, so they run
concurrently. High-throughput cases run alone: CPU contention would slow their receiver below its nominal capacity.
"""

import asyncio
import itertools
from functools import partial

import pytest

from tests.stress.capacity import receivers
from tests.stress.capacity.cases import PoisonJobCase, SteadyTrafficCase, ThroughputCase
from tests.support.cases import long_except
from tests.support.databases import temporary_database
from tests.support.installation import Installation

pytestmark = [pytest.mark.timed, pytest.mark.needs("nginx", "gunicorn")]

AT_ONCE = 5
ALONE_FROM_PER_S = 50


def shares():
    small = [("limit_conn", receivers.limit_conn, 80), ("limit_req", receivers.limit_req, 20)]
    ways = [("destination", 1), ("destination", 2), ("destination", 3), ("endpoint", 2), ("runs", 1)]
    for mode, replicas in ways:
        yield ThroughputCase("gunicorn", receivers.gunicorn, 4, from_s=60, mode=mode, replicas=replicas)
    for (name, receiver, per_s), retry_after, (mode, replicas) in itertools.product(small, (False, True), ways):
        title = f"{name} Retry-After" if retry_after else name
        yield ThroughputCase(title, partial(receiver, retry_after=retry_after), per_s, mode=mode, replicas=replicas)
    yield ThroughputCase(
        "always 6 s", partial(receivers.unlimited_receiver, takes_s=6), 64 / 6, from_s=3, for_s=48, least=0.9
    )
    for status in (500, 503):
        flaky = partial(receivers.unlimited_receiver, takes_s=0.5, failing=0.05, status=status)
        yield ThroughputCase(f"1 in 20 gets {status}", flaky, 64 / 0.5, least=0.9)


def waits():
    behind_100_s = 15 + 0.2 * 100
    for mode in ("destination", "endpoint", "runs"):
        yield PoisonJobCase("behind 100 bad", 100, behind_100_s, mode=mode)
        yield PoisonJobCase("a bad one every 2 s", 10, 15, every_s=2, after_s=30, mode=mode)
        yield PoisonJobCase("behind 100 retries", 100, 10, after_s=90, mode=mode)
        yield PoisonJobCase("behind 10,000 bad", 10_000, behind_100_s, mode=mode)
        yield PoisonJobCase("behind 100 with 502", 100, behind_100_s, status=502, mode=mode)
    yield PoisonJobCase("behind 100 with 404", 100, behind_100_s, status=404, mode="endpoint")
    yield PoisonJobCase("behind 100 with 503", 100, behind_100_s, status=503)


def steady():
    # An endpoint has a quarter of a destination's slots, so its rate is lower to keep hanging requests from filling
    # them.
    for mode, per_s in (("destination", 5), ("endpoint", 1.25)):
        yield SteadyTrafficCase("a topic hangs", per_s, hangs=True, mode=mode)
        yield SteadyTrafficCase("a third gets 502", per_s, fails=True, mode=mode)
        yield SteadyTrafficCase("8 s for 40 s", per_s, slows=True, mode=mode)
        yield SteadyTrafficCase("all troubles", per_s, hangs=True, fails=True, slows=True, mode=mode, replicas=2)


def for_each(cases, *short):
    """Parametrizes a test over `cases`. A short run includes only the cases whose titles are in `short`."""
    titled = {str(case): case for case in cases}
    return pytest.mark.parametrize("case", long_except(titled.values(), *(titled[each] for each in short)), ids=str)


def shown(figures):
    return "  ".join(f"{name} {round(value, 2)}" for name, value in figures.items())


@pytest.fixture(scope="module")
def measure(sandbox, postgres, template):
    """Returns a function that runs a case in its own database and returns the measurements."""
    room, numbers = asyncio.Semaphore(AT_ONCE), itertools.count()

    async def measure(case):
        folder = sandbox.path / f"capacity_{next(numbers)}"
        folder.mkdir()
        async with (
            room,
            temporary_database(postgres, template, folder.name) as dsn,
            Installation(sandbox, folder, dsn) as relay,
        ):
            return await case.measure(relay, folder)

    return measure


@pytest.fixture(scope="module")
async def case_tasks(request, measure):
    """Runs the cases of all selected tests that use this fixture concurrently, and returns their finished tasks."""
    chosen = [item for item in request.session.items if item.path == request.path and "case_tasks" in item.fixturenames]
    cases = [item.callspec.params["case"] for item in chosen]
    tasks = {case: asyncio.create_task(measure(case)) for case in cases}
    await asyncio.wait(tasks.values())
    return tasks


# These cases take longest, so they begin first.
@for_each(steady(), "all troubles, destination, 2")
def test_receiver_failures_do_not_delay_first_attempts_under_steady_traffic(case, case_tasks, report):
    figures = case_tasks[case].result()
    report(shown(figures))
    assert figures["wait_s"] <= 10
    if case.slows:
        assert figures["later_s"] <= 5


@for_each(
    [case for case in shares() if case.per_s < ALONE_FROM_PER_S],
    "gunicorn, destination, 2",
    "limit_req, endpoint, 2",
    "always 6 s, destination, 1",
)
def test_a_backlog_uses_most_of_the_capacity_of_a_slow_receiver(case, case_tasks, report):
    figures = case_tasks[case].result()
    report(shown(figures))
    assert figures["share"] >= case.least


@for_each(
    waits(),
    "a bad one every 2 s, endpoint, 1",
    "behind 100 retries, runs, 1",
    "behind 10,000 bad, destination, 1",
    "behind 100 with 404, endpoint, 1",
    "behind 100 with 502, destination, 1",
)
def test_poison_jobs_delay_healthy_jobs_only_briefly(case, case_tasks, report):
    figures = case_tasks[case].result()
    report(shown(figures))
    assert figures["wait_s"] <= case.most_s


@for_each(
    [case for case in shares() if case.per_s >= ALONE_FROM_PER_S],
    "limit_conn Retry-After, destination, 3",
    "1 in 20 gets 503, destination, 1",
)
async def test_a_backlog_uses_most_of_the_capacity_of_a_fast_receiver(case, measure, report):
    figures = await measure(case)
    report(shown(figures))
    assert figures["share"] >= case.least
