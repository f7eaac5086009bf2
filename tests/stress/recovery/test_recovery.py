"""How soon jobs arrive after a receiver recovers, and how much a receiver's rate limit delays them.

Each case is a destination with default retries. All cases run concurrently on one replica, without operator action.
Reported values:
- `resumed_s`: from recovery to the first delivery of a job that had failed
- `last_s`: from recovery (or from the start, without an outage) to the last delivery of a healthy job
- `waited_s`: the longest time from insert to delivery of a job that was never meant to fail
- `waiting`, `dead`: healthy jobs still undelivered at the end, and the dead letters among them
- `requests`, `failed`: all requests, and the requests that failed
"""

import asyncio
import contextlib
import json
import math
import time
from dataclasses import dataclass, field, replace

import pytest
from aiohttp import web

from tests.support.databases import connected, run, temporary_database
from tests.support.installation import Installation
from tests.support.queries import value
from tests.support.receiver import Arrival, Receiver
from tests.support.waiting import eventually

pytestmark = pytest.mark.timed

OUTAGE_S = 140
#: From the repair to the end. The short form ends earlier if all healthy jobs have arrived.
AFTER_S = 160
#: The same without early tries, where a job that fails just before the repair can wait 400 s for its fifth attempt.
PLANNED_S = 500
_ALL_ARRIVED = """SELECT every(status = 'done') FROM outbox.job WHERE payload::text <> '"bad"'"""
_INSERT = """INSERT INTO outbox.job (topic, destination, entity_key, payload)
             SELECT 't', %s, gen_random_uuid()::text, to_json(kind) FROM unnest(%s::text[]) AS kind"""
_LEFT = """SELECT count(*) FILTER (WHERE status <> 'done'), count(*) FILTER (WHERE status = 'dead'),
                  coalesce(date_part('epoch', max(finished_at - created_at) FILTER (WHERE payload::text = '"good"')), 0)
             FROM outbox.job WHERE destination = %s AND payload::text <> '"bad"'"""


@dataclass
class Case:
    """One receiver's behavior and traffic.

    "hit" jobs get `status` until the receiver recovers, "bad" jobs always do, and "good" jobs never do. `backlog` is
    inserted at the start, and one entry of `steady` per second. Requests above `per_s` per second get 429.
    """

    status: int = 500
    backlog: list[str] = field(default_factory=list)
    steady: list[list[str]] = field(default_factory=list)
    per_s: float = math.inf
    settings: dict[str, object] = field(default_factory=dict)
    #: The most that `last_s` may be.
    bound_s: float = 90.0
    free_s: float = 0.0

    @property
    def has_outage(self) -> bool:
        return any("hit" in kinds for kinds in (self.backlog, *self.steady))

    def status_for(self, kind: str, *, repaired: bool) -> int:
        if kind == "bad" or (kind == "hit" and not repaired):
            return self.status
        if (now_s := time.monotonic()) < self.free_s:
            return 429
        # The receiver may catch up on a second's worth of jobs.
        self.free_s = max(self.free_s, now_s - 1 + 1 / self.per_s if self.per_s < math.inf else 0) + 1 / self.per_s
        return 204


CASES = {
    "503": Case(503, steady=[["hit"]] * OUTAGE_S),
    "401": Case(401, steady=[["hit"]] * OUTAGE_S),
    "503-one-job": Case(503, backlog=["hit"]),
    "one-topic": Case(steady=[["good", "hit" if second % 10 else "bad"] for second in range(OUTAGE_S)]),
    "one-bad-job": Case(backlog=["bad"], steady=[["good"]] * OUTAGE_S, bound_s=OUTAGE_S + 5),
    "limit-3-attempts": Case(backlog=["good"] * 180, per_s=1, settings={"retry": {"max_attempts": 3}}, bound_s=300),
    "limit-backlog": Case(backlog=["good"] * 250, per_s=5),
    "always-refused": Case(429, backlog=["bad"] * 30, steady=[["good"]] * OUTAGE_S, bound_s=OUTAGE_S + 60),
}


def figures_of(case: Case, arrivals: list[Arrival], since_s: float) -> dict[str, float]:
    failed = {each.sequence for each in arrivals if each.status != 204}
    delivered = [each for each in arrivals if each.status == 204]
    found = {"last_s": max((each.started for each in delivered), default=math.inf) - since_s}
    if case.has_outage:
        resumed = (each.started for each in delivered if each.sequence in failed)
        found["resumed_s"] = min(resumed, default=math.inf) - since_s
    return {**found, "requests": len(arrivals), "failed": len(arrivals) - len(delivered)}


async def produce(dsn: str, cases: dict[str, Case], began_s: float) -> None:
    """Inserts the jobs of all cases until the outage ends."""
    for second in range(OUTAGE_S):
        for name, case in cases.items():
            if kinds := [*(case.backlog if second == 0 else ()), *(case.steady[second] if case.steady else ())]:
                await run(dsn, _INSERT, f"to-{name}", kinds)
        await asyncio.sleep(began_s + second + 1 - time.monotonic())


async def all_arrived(dsn: str, within_s: float) -> None:
    """Waits up to `within_s` for the healthy jobs. A timeout is not an error: missing jobs show up in the results."""
    async with connected(dsn) as connection:
        with contextlib.suppress(TimeoutError):
            await eventually(lambda: value(connection, _ALL_ARRIVED), within_s=within_s, every_s=1)


async def measure(cases, end, sandbox, postgres, template, *, folder) -> dict[str, dict[str, float]]:
    """Runs the cases and returns their measurements. After the outage, the run lasts until `end(dsn)` returns."""
    repaired_s = math.inf

    async def respond(arrival: Arrival) -> web.StreamResponse:
        case = cases[arrival.path.removeprefix("/")]
        return web.Response(status=case.status_for(json.loads(arrival.body), repaired=time.monotonic() >= repaired_s))

    async with temporary_database(postgres, template, "recovery") as dsn, Receiver(respond) as receiver:
        async with Installation(sandbox, folder, dsn, fresh=True) as installation:
            installation.base_settings = {}
            installation.configure(
                {f"to-{name}": {"url": receiver.url(f"/{name}"), **case.settings} for name, case in cases.items()}
            )
            await installation.start()
            began_s = time.monotonic()
            repaired_s = began_s + OUTAGE_S
            await produce(dsn, cases, began_s)
            await end(dsn)
        found = {}
        for name, case in cases.items():
            arrivals = [each for each in receiver.completed if each.path == f"/{name}"]
            [(waiting, dead, waited_s)] = await run(dsn, _LEFT, f"to-{name}")
            figures = figures_of(case, arrivals, repaired_s if case.has_outage else began_s)
            found[name] = {**figures, "waited_s": waited_s, "waiting": waiting, "dead": dead}
    return found


@pytest.fixture(scope="module")
async def measured(sandbox, postgres, template, tmp_path_factory, length) -> dict[str, dict[str, float]]:
    async def end(dsn: str) -> None:
        await (all_arrived(dsn, AFTER_S) if length.is_short else asyncio.sleep(AFTER_S))

    return await measure(CASES, end, sandbox, postgres, template, folder=tmp_path_factory.mktemp("recovery"))


def line_of(figures: dict[str, float]) -> str:
    return "  ".join(f"{key} {round(number, 1)}" for key, number in figures.items())


@pytest.mark.parametrize("name", CASES)
def test_every_healthy_job_arrives_in_time_without_an_operator(name, measured, report):
    figures = measured[name]
    report(line_of(figures))
    assert figures["waiting"] == 0
    assert figures["last_s"] <= CASES[name].bound_s


@pytest.mark.long
async def test_jobs_wait_for_the_regular_retry_schedule_if_early_retries_are_disabled(
    sandbox, postgres, template, tmp_path, report
):
    off = {"retry": {"early": False}}
    cases = {name: replace(case, settings=off) for name, case in CASES.items() if case.has_outage}
    found = await measure(cases, lambda dsn: all_arrived(dsn, PLANNED_S), sandbox, postgres, template, folder=tmp_path)
    for name, figures in found.items():
        report(f"{name}: {line_of(figures)}")
    assert [name for name, figures in found.items() if figures["waiting"]] == []
    assert found["401"]["last_s"] > cases["401"].bound_s
