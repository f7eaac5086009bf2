"""Fleet-wide limits hold while replicas join, stop, die and freeze.

The fleet scales from 1 replica to 8 and back under a backlog. One replica is killed, and one is frozen for longer than
its lease. All tests check the requests received during the same run.
"""

import asyncio
import signal
import time
from collections.abc import Sequence
from dataclasses import dataclass

import pytest
from aiohttp import web

from relay.model.fleet import HEARTBEAT_S, HEARTBEAT_TTL_S
from tests.stress.fleet.stats import max_in_window, peak_in_flight, rate_ratio
from tests.support import oracle
from tests.support.databases import connected, temporary_database
from tests.support.installation import Installation, Replica
from tests.support.queries import rows, until
from tests.support.receiver import Arrival, Receiver, accept
from tests.support.scenario import Length

pytestmark = pytest.mark.timed

MANY = 8
LEASE_S, DEADLINE_S = 7.5, 2.0
RATE_PER_S = 40.0
TOTAL = 6
LATENCY_S = {"/rated": 0.005, "/narrow": 0.1, "/serial": 0.02}
DESTINATIONS: dict[str, dict[str, object]] = {
    "rated": {"rate_per_s_total": RATE_PER_S},
    "narrow": {"max_in_flight_total": TOTAL},
    "serial": {"max_in_flight_total": 1},
}
# The maximum throughput that each destination's limit allows.
MOST_PER_S = {"rated": RATE_PER_S, "narrow": TOTAL / 0.1, "serial": 1 / 0.03}
BACKLOG = """
INSERT INTO outbox.job (topic, destination, entity_key, payload)
SELECT 't', %s, 'entity-' || n %% 100, '{}' FROM generate_series(1, %s) n
RETURNING id
"""


@dataclass(frozen=True)
class Phases:
    """Monotonic times: when the limits were lifted, the stable phases, and when the frozen replica resumed."""

    ended_s: float
    stable_s: Sequence[tuple[float, float]]
    continued_s: float


@dataclass(frozen=True)
class Observations:
    """The jobs of the run, and their requests."""

    committed: Sequence[int]
    arrivals: Sequence[Arrival]
    phases: Phases

    def limited(self, destination: str) -> list[Arrival]:
        """Returns the requests to `destination` that started before the limits were lifted."""
        return [each for each in self.arrivals if each.path == f"/{destination}" and each.started < self.phases.ended_s]

    def is_late(self, arrival: Arrival) -> bool:
        """Whether the frozen replica may have started this request before the freeze and sent it on resuming."""
        return arrival.headers["Replica"] == "replica-2" and 0 <= arrival.started - self.phases.continued_s < 1


async def respond(arrival: Arrival) -> web.StreamResponse:
    """Accepts each job, after a time that depends on the destination."""
    await asyncio.sleep(LATENCY_S[arrival.path])
    return await accept(arrival)


def configure(installation: Installation, receiver: Receiver, *, limited: bool) -> None:
    """Writes the configuration with or without the fleet limits. Each replica sends its name in a header."""
    name: dict[str, object] = {"headers": {"Replica": {"env": "REPLICA_NAME"}}}
    installation.configure(
        {
            each: {"url": receiver.url(f"/{each}"), **name, **(limits if limited else {})}
            for each, limits in DESTINATIONS.items()
        },
        replica={"lease_s": LEASE_S, "drain_s": 7.2, "termination_grace_s": 18},
        defaults={"deadline_s": DEADLINE_S, "connect_timeout_s": 1},
    )


async def scale(installation: Installation, length: Length) -> tuple[Replica, Phases]:
    """Scales from 1 replica to 8 and back, and returns the remaining replica and the phases.

    A short run has only one stable phase.
    """
    seconds = length(10.0, 30.0)
    stable = []

    async def settle_down(beats: int) -> None:
        await asyncio.sleep(beats * HEARTBEAT_S + 1)
        began_s = time.monotonic()
        await asyncio.sleep(seconds)
        stable.append((began_s, time.monotonic()))

    first = await installation.start("replica-0")
    if not length.is_short:
        await settle_down(beats=1)
    killed, frozen, *others = await asyncio.gather(*(installation.start(f"replica-{n}") for n in range(1, MANY)))
    await settle_down(beats=2)
    killed.signal(signal.SIGKILL)
    frozen.signal(signal.SIGSTOP)
    await asyncio.sleep(length(LEASE_S + 2, 2 * HEARTBEAT_TTL_S))
    frozen.signal(signal.SIGCONT)
    continued_s = time.monotonic()
    await asyncio.sleep(length(2, 2 * HEARTBEAT_S))
    assert set(await asyncio.gather(*(replica.stop() for replica in (frozen, *others)))) == {0}
    if length.is_short:
        await asyncio.sleep(HEARTBEAT_S)
    else:
        await settle_down(beats=2)
    return first, Phases(time.monotonic(), stable, continued_s)


@pytest.fixture(scope="module")
async def observed(sandbox, postgres, template, tmp_path_factory, length) -> Observations:
    async with (
        temporary_database(postgres, template, "fleet") as dsn,
        connected(dsn) as connection,
        Receiver(respond) as receiver,
        Installation(sandbox, tmp_path_factory.mktemp("fleet"), dsn, fresh=True) as installation,
    ):
        configure(installation, receiver, limited=True)
        committed = []
        for name, per_s in MOST_PER_S.items():
            jobs = int(per_s * length(60, 200))  # Enough that some remain when the limits are lifted.
            committed += [job for (job,) in await rows(connection, BACKLOG, name, jobs)]
        last, phases = await scale(installation, length)
        configure(installation, receiver, limited=False)
        last.signal(signal.SIGHUP)
        await until(connection, "SELECT every(status = 'done') FROM outbox.job")
        await last.stop()
    return Observations(committed, receiver.completed, phases)


def test_fleet_exceeds_its_rate_limit_by_at_most_10_percent_in_any_10_s(observed, report):
    worst = max_in_window([each.started for each in observed.limited("rated")], 10.0) / (10 * RATE_PER_S)
    report(f"the fullest 10 s had {worst:.3f} of the limit")
    assert worst <= 1.1


def test_stable_fleet_reaches_90_percent_of_its_rate_limit(observed, report):
    starts_s = [each.started for each in observed.limited("rated")]
    least = min(rate_ratio(starts_s, phase, RATE_PER_S) for phase in observed.phases.stable_s)
    report(f"the emptiest stable phase had {least:.3f} of the limit")
    assert least >= 0.9


@pytest.mark.parametrize("destination", ["narrow", "serial"])
def test_concurrent_requests_never_exceed_max_in_flight_total(destination, observed, report):
    counted = [each for each in observed.limited(destination) if not observed.is_late(each)]
    most = peak_in_flight(counted)
    report(f"at most {most} of {len(counted)} requests were open")
    assert 0 < most <= DESTINATIONS[destination]["max_in_flight_total"]


def test_every_job_arrives_in_per_entity_order(observed):
    requests = oracle.from_arrivals(observed.arrivals)
    excused = {each for each in oracle.duplicates(requests) if observed.is_late(each.source)}
    assert oracle.find_violations((each for each in requests if each not in excused), observed.committed) == []
