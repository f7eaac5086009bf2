"""Mass failure scenario: of 5,000 destinations, 1,000 hang and 1,000 refuse connections.

The control run has only the 3,000 healthy destinations.
"""

import asyncio
import contextlib
import itertools
import random
import statistics
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

from relay.local.sandbox import Sandbox
from tests.stress.mass_failure.traffic import Destinations, Traffic, start_traffic
from tests.support.percentile import p99
from tests.support.postgres import Postgres
from tests.support.queries import until, value
from tests.support.waiting import eventually

_ALL_FAIL_WITHIN_S = 90.0
_NAMES = [f"d-{number:04}" for number in range(5_000)]
_HEALTHY = [name for number, name in enumerate(_NAMES) if number % 5 > 1]
WITH_FAILURES = Destinations(_HEALTHY, hanging=_NAMES[0::5], refusing=_NAMES[1::5])
CONTROL = Destinations(_HEALTHY)
_JOINED = "SELECT count(*) > 0 FROM outbox.replica"
_FAILED = """
SELECT count(*)
  FROM (SELECT unnest(%s::text[])
        INTERSECT
        SELECT j.destination FROM outbox.attempt a JOIN outbox.job j ON j.id = a.job_id) failed
"""
_OWN_FAULTS = "SELECT count(*) FROM outbox.attempt WHERE detail LIKE '%Too many open files'"
_RUNNING = "SELECT count(*) FROM outbox.job WHERE status = 'running' AND destination = ANY (%s)"


@dataclass(frozen=True)
class Plan:
    """The scenario's parameters. The healthy destinations receive a total of `per_s` jobs per second.

    Once every broken destination has failed, latency is measured in `turns` intervals of `turn_s`. The intervals
    together last longer than the deadline, so no earlier request is still open at the end.
    """

    hard_limit: int
    deadline_s: float
    backlog: int
    per_s: int
    turns: int
    turn_s: float
    notify: bool = True


@dataclass(frozen=True)
class Measurement:
    """Results for one replica. Latencies are for healthy jobs, and `first_*` covers those before the measured turns."""

    first_p50_s: float
    first_longest_s: float
    p50_ms: float
    p99_ms: float
    p99_of_turns_ms: list[float]
    postgres_ms_a_job: float
    healthy_attempts_failed: int
    attempts_without_a_file: int
    broken_not_tried: int
    most_files: int
    hanging_at_the_end: int


async def measure(sandbox: Sandbox, postgres: Postgres, plan: Plan, *sides: Destinations) -> list[Measurement]:
    """Runs one replica per set of destinations in `sides`, concurrently and with the same healthy jobs."""
    async with contextlib.AsyncExitStack() as stack:
        limits = {"backlog": plan.backlog, "hard_limit": plan.hard_limit}
        groups = {"defaults": {"deadline_s": plan.deadline_s}, "replica": {"notify": plan.notify}}
        runs = [await stack.enter_async_context(start_traffic(sandbox, postgres, s, **limits, **groups)) for s in sides]
        for run in runs:
            await until(run.connection, _JOINED)
        names = itertools.cycle(random.Random(1).sample(_HEALTHY, len(_HEALTHY)))
        failed = asyncio.create_task(_all_have_failed(runs, plan))
        first = await _produce(runs, names, plan, is_over=failed.done)
        await failed
        before_s = [await run.postgres_s() for run in runs]
        turns = []
        for _ in range(plan.turns):
            until_s = time.monotonic() + plan.turn_s
            turns.append(await _produce(runs, names, plan, is_over=lambda until_s=until_s: time.monotonic() > until_s))
        hanging = [await value(run.connection, _RUNNING, list(run.destinations.hanging)) for run in runs]
        spent_s = [await run.postgres_s() - before for run, before in zip(runs, before_s, strict=True)]
        return [
            await _measured(run, plan, first[n], [turn[n] for turn in turns], spent_s[n], hanging[n])
            for n, run in enumerate(runs)
        ]


async def _all_have_failed(runs: Sequence[Traffic], plan: Plan) -> None:
    """Waits until every broken destination has failed, which takes at least one deadline. A control run also waits."""
    for _ in range(round(plan.deadline_s)):
        await asyncio.sleep(1)
        for run in runs:
            run.count_files()

    async def have_failed() -> bool:
        return not any([await _not_tried(run) for run in runs])

    with contextlib.suppress(TimeoutError):  # `broken_not_tried` reports the remaining destinations
        await eventually(have_failed, within_s=_ALL_FAIL_WITHIN_S, every_s=0.5)


async def _not_tried(run: Traffic) -> int:
    """Returns the number of broken destinations that have no failed attempt yet."""
    broken = [*run.destinations.hanging, *run.destinations.refusing]
    return len(broken) - await value(run.connection, _FAILED, broken)


async def _produce(
    runs: Sequence[Traffic], names: Iterator[str], plan: Plan, is_over: Callable[[], bool]
) -> list[list[int]]:
    """Commits the same jobs in every run, one at a time, until `is_over()`. Returns the job ids of each run."""
    ids: list[list[int]] = [[] for _ in runs]
    next_s = time.monotonic()
    while not is_over():
        name = next(names)
        for run, own in zip(runs, ids, strict=True):
            own.extend(await run.commit(name))
        next_s = max(next_s + 1 / plan.per_s, time.monotonic() - 0.05)
        await asyncio.sleep(next_s - time.monotonic())
    return ids


async def _measured(
    run: Traffic,
    plan: Plan,
    first: Sequence[int],
    turns: Sequence[Sequence[int]],
    postgres_s: float,
    hanging_at_the_end: int,
) -> Measurement:
    jobs = [id_ for turn in turns for id_ in turn]
    waits_s = dict(zip([*first, *jobs], await run.waits_s([*first, *jobs], plan.deadline_s), strict=True))
    run.count_files()

    def p99_ms(ids: Sequence[int]) -> float:
        return round(1000 * p99([waits_s[id_] for id_ in ids]), 1)

    return Measurement(
        first_p50_s=round(statistics.median(waits_s[id_] for id_ in first), 2),
        first_longest_s=round(max(waits_s[id_] for id_ in first), 2),
        p50_ms=round(1000 * statistics.median(waits_s[id_] for id_ in jobs), 1),
        p99_ms=p99_ms(jobs),
        p99_of_turns_ms=[p99_ms(turn) for turn in turns if turn],
        postgres_ms_a_job=round(1000 * postgres_s / len(jobs), 2),
        healthy_attempts_failed=await run.charged(),
        attempts_without_a_file=await value(run.connection, _OWN_FAULTS),
        broken_not_tried=await _not_tried(run),
        most_files=run.most_files,
        hanging_at_the_end=hanging_at_the_end,
    )


def find_violations(plan: Plan, crowd: Measurement, control: Measurement, *, noisy: bool) -> list[str]:
    """Returns a message for each requirement that the mass failure run (`crowd`) violated.

    A `noisy` machine can delay individual jobs or turns, but not most of them. In that case, the check uses the median
    instead of the maximum wait of the first jobs, and the median of the per-turn p99 instead of the overall p99.
    """
    first_s = crowd.first_p50_s if noisy else crowd.first_longest_s
    p99_ms, control_ms = (
        statistics.median(each.p99_of_turns_ms) if noisy else each.p99_ms for each in (crowd, control)
    )
    checks = {
        "a broken destination got no attempt": crowd.broken_not_tried > 0,
        "a healthy job lost an attempt": crowd.healthy_attempts_failed > 0,
        "an attempt was charged for the replica's lack of files": crowd.attempts_without_a_file > 0,
        "destinations that hang again hold over a quarter of the files": crowd.hanging_at_the_end > plan.hard_limit / 4,
        "healthy jobs waited longer than a deadline": first_s > plan.deadline_s + control.first_longest_s,
        "the p99 of healthy jobs is more than twice the control's, and more than 50 ms above it": (
            p99_ms > max(2 * control_ms, control_ms + 50)
        ),
    }
    return [f"with {plan.hard_limit} files, {message}" for message, broken in checks.items() if broken]
