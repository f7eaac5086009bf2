"""`make fleet`: limits for the whole fleet hold while replicas join, stop, die and freeze. Real processes.

One replica becomes eight and one again under a backlog. One is killed, and one is frozen for longer than its lease. The
receiver counts what arrives:

- `worst_window_ratio`: the most requests in any 10 s, divided by `rate_per_s_total` × 10; 1.1 at most
- `stable_ratio`: the requests in the phases without a change, divided by what the limit allows; 0.9 at least
- `most_in_flight`: the most open requests; `total_in_flight`, which is `max_in_flight_total`, at most
- `serial_overlaps`: requests that began while another was open, where `max_in_flight_total` is 1
- `lost` and `inversions`: jobs that never arrived, and jobs that first arrived after a later one of their entity

The requests that the frozen replica had open are sent when it continues. They are not counted in flight.
"""

import argparse
import asyncio
import json
import signal
import sys
import tempfile
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from aiohttp import web
from psycopg import AsyncConnection

from relay.database.schema.migrate import migrate
from relay.local.sandbox import Sandbox
from relay.model.fleet import ALIVE_S, HEARTBEAT_S
from tests.stress.fleet.figures import in_flight, inversions, overlaps, ratio, worst_window
from tests.support.installation import Installation, Replica
from tests.support.postgres import Postgres
from tests.support.receiver import Arrival, Receiver, accept
from tests.support.table import until

MANY = 8
LEASE_S, DEADLINE_S = 7.5, 2.0
RATE_PER_S = 40.0
TOTAL = 6
ANSWER_S = {"/rated": 0.005, "/narrow": 0.1, "/serial": 0.02}
DESTINATIONS: dict[str, dict[str, object]] = {
    "rated": {"rate_per_s_total": RATE_PER_S},
    "narrow": {"max_in_flight_total": TOTAL},
    "serial": {"max_in_flight_total": 1},
}
# What the limits allow at most.
MOST_PER_S = {"rated": RATE_PER_S, "narrow": TOTAL / 0.1, "serial": 1 / 0.03}
BACKLOG = """
INSERT INTO outbox.job (topic, destination, entity_key, payload)
SELECT 't', %s, 'entity-' || n %% 100, '{}' FROM generate_series(1, %s) n
"""


@dataclass(frozen=True)
class Phases:
    """When the limits were lifted, the stable phases, and when the frozen replica continued; monotonic, in seconds."""

    ended_s: float
    stable_s: Sequence[tuple[float, float]]
    continued_s: float


async def answer(arrival: Arrival) -> web.StreamResponse:
    """Accepts each job, after a time that depends on the destination."""
    await asyncio.sleep(ANSWER_S[arrival.path])
    return await accept(arrival)


def configure(installation: Installation, receiver: Receiver, *, limited: bool) -> None:
    """Writes the configuration, with the limits or without. Each replica sends its name."""
    name: dict[str, object] = {"headers": {"Replica": {"env": "RELAY_REPLICA_NAME"}}}
    installation.configure(
        {
            each: {"url": receiver.url(f"/{each}"), **name, **(limits if limited else {})}
            for each, limits in DESTINATIONS.items()
        },
        replica={"lease_s": LEASE_S, "drain_s": 7.2, "termination_grace_s": 18},
        defaults={"deadline_s": DEADLINE_S, "connect_timeout_s": 1},
    )


async def scale(installation: Installation, *, quick: bool) -> tuple[Replica, Phases]:
    """Runs 1, 8 and 1 replicas, and returns the last one. The quick form has only one stable phase."""
    seconds = 10.0 if quick else 30.0
    stable = []

    async def settle_down(beats: int) -> None:
        await asyncio.sleep(beats * HEARTBEAT_S + 1)
        began_s = time.monotonic()
        await asyncio.sleep(seconds)
        stable.append((began_s, time.monotonic()))

    first = await installation.start("replica-0")
    if not quick:
        await settle_down(beats=1)
    killed, frozen, *others = await asyncio.gather(*(installation.start(f"replica-{n}") for n in range(1, MANY)))
    await settle_down(beats=2)
    killed.signal(signal.SIGKILL)
    frozen.signal(signal.SIGSTOP)
    await asyncio.sleep(LEASE_S + 2 if quick else 2 * ALIVE_S)
    frozen.signal(signal.SIGCONT)
    continued_s = time.monotonic()
    await asyncio.sleep(2 if quick else 2 * HEARTBEAT_S)
    assert set(await asyncio.gather(*(replica.stop() for replica in (frozen, *others)))) == {0}
    if quick:
        await asyncio.sleep(HEARTBEAT_S)
    else:
        await settle_down(beats=2)
    return first, Phases(time.monotonic(), stable, continued_s)


async def run(sandbox: Sandbox, postgres: Postgres, folder: Path, *, quick: bool) -> dict[str, float]:
    """One run; its figures."""
    dsn = postgres.create_database("fleet")
    await migrate(dsn)
    async with Receiver(answer) as receiver, await AsyncConnection.connect(dsn, autocommit=True) as connection:
        installation = Installation(sandbox, folder, dsn, fresh=True)
        configure(installation, receiver, limited=True)
        # Some are left when the limits are lifted.
        backlog = {name: int(per_s * (60 if quick else 200)) for name, per_s in MOST_PER_S.items()}
        for name, jobs in backlog.items():
            await connection.execute(BACKLOG, (name, jobs))
        last, phases = await scale(installation, quick=quick)
        configure(installation, receiver, limited=False)
        last.signal(signal.SIGHUP)
        await until(connection, "SELECT every(status = 'done') FROM outbox.job")
        await last.stop()
        await installation.close()
        limited = [each for each in receiver.answered if each.started < phases.ended_s]
        counted = [
            each for each in limited
            if each.headers["Replica"] != "replica-2" or not 0 <= each.started - phases.continued_s < 1
        ]  # fmt: skip
        rated = [each.started for each in limited if each.path == "/rated"]
        arrived = {each.sequence for each in receiver.answered}
        return {
            "requests": len(limited),
            "worst_window_ratio": worst_window(rated, 10.0) / (10 * RATE_PER_S),
            "stable_ratio": min(ratio(rated, phase, RATE_PER_S) for phase in phases.stable_s),
            "total_in_flight": TOTAL,
            "most_in_flight": in_flight([each for each in counted if each.path == "/narrow"]),
            "serial_overlaps": overlaps([each for each in counted if each.path == "/serial"]),
            "lost": sum(backlog.values()) - len(arrived),
            "inversions": inversions(receiver.answered),
        }


def main() -> int:
    """Prints the figures; the exit code is 1 if one of them is out of its bounds."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quick", action="store_true", help="one stable phase of 10 s instead of three of 30 s")
    parser.add_argument("--json", action="store_true", help="the figures as one JSON object on the last line")
    arguments = parser.parse_args()
    with (
        Sandbox() as sandbox,
        Postgres(sandbox, tcp=True, options={"fsync": "off"}) as postgres,
        tempfile.TemporaryDirectory() as folder,
    ):
        figures = asyncio.run(run(sandbox, postgres, Path(folder), quick=arguments.quick))
    figures = {name: round(value, 3) for name, value in figures.items()}
    held = (
        figures["worst_window_ratio"] <= 1.1
        and figures["stable_ratio"] >= 0.9
        and figures["most_in_flight"] <= figures["total_in_flight"]
        and not (figures["serial_overlaps"] or figures["lost"] or figures["inversions"])
    )
    print(json.dumps(figures) if arguments.json else "\n".join(f"{name:20} {value}" for name, value in figures.items()))
    return 0 if held else 1


if __name__ == "__main__":
    sys.exit(main())
