"""`make measure NAME=recovery`: how soon jobs arrive after a repair, and what a receiver's limit costs them.

Each case is a destination of one replica, with default retries. All run at the same time, and no operator acts.

- `resumed_s`: from the repair to the first delivery of a job that had failed
- `last_s`: from the repair to the last delivery of a healthy job; without an outage, from the start
- `waited_s`: the longest time from insert to delivery of a job that no failure was meant for
- `waiting` and `dead`: the healthy jobs that have not arrived when the run ends, and the dead letters among them
- `requests` and `failed`: all requests up to the end, and those that did not deliver their job
"""

import argparse
import asyncio
import json
import math
import sys
import tempfile
import time
from dataclasses import dataclass, field
from pathlib import Path

from aiohttp import web

from relay.local.sandbox import Sandbox
from tests.support.configuration import write
from tests.support.databases import run
from tests.support.installation import Installation
from tests.support.postgres import Postgres
from tests.support.receiver import Arrival, Receiver

OUTAGE_S = 140
_INSERT = """INSERT INTO outbox.job (topic, destination, entity_key, payload)
             SELECT 't', %s, gen_random_uuid()::text, to_json(kind) FROM unnest(%s::text[]) AS kind"""
_LEFT = """SELECT count(*) FILTER (WHERE status <> 'done'), count(*) FILTER (WHERE status = 'dead'),
                  coalesce(date_part('epoch', max(finished_at - created_at) FILTER (WHERE payload::text = '"good"')), 0)
             FROM outbox.job WHERE destination = %s AND payload::text <> '"bad"'"""


@dataclass
class Case:
    """Jobs of the kind "hit" get `status` until the repair, "bad" ones for good, and "good" ones never.

    The `backlog` is inserted at the start, and one entry of `steady` in each second. A receiver that takes only
    `per_s` jobs a second answers 429 to the others.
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

    def answer(self, kind: str, *, repaired: bool) -> int:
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


async def measure(installation: Installation, cases: dict[str, Case], after_s: float) -> dict[str, dict[str, float]]:
    """Runs the cases until so many seconds after the repair."""
    repaired_s = math.inf

    async def answer(arrival: Arrival) -> web.StreamResponse:
        case = cases[arrival.path.removeprefix("/")]
        return web.Response(status=case.answer(json.loads(arrival.body), repaired=time.monotonic() >= repaired_s))

    async with Receiver(answer) as receiver:
        destinations = {
            f"to-{name}": {"url": receiver.url(f"/{name}"), "secrets": [{"env": "SECRET"}], **case.settings}
            for name, case in cases.items()
        }
        content = {"database": {"dsn": installation.dsn}, "destinations": destinations}
        write(Path(installation.environment["RELAY_CONFIG"]), content)
        assert (await installation.command("migrate")).code == 0
        await installation.start()
        began_s = time.monotonic()
        repaired_s = began_s + OUTAGE_S
        for second in range(OUTAGE_S):
            for name, case in cases.items():
                if kinds := [*(case.backlog if second == 0 else ()), *(case.steady[second] if case.steady else ())]:
                    await run(installation.dsn, _INSERT, f"to-{name}", kinds)
            await asyncio.sleep(began_s + second + 1 - time.monotonic())
        await asyncio.sleep(after_s)
        await installation.close()
    found = {}
    for name, case in cases.items():
        arrivals = [each for each in receiver.answered if each.path == f"/{name}"]
        [(waiting, dead, waited_s)] = await run(installation.dsn, _LEFT, f"to-{name}")
        figures = figures_of(case, arrivals, repaired_s if case.has_outage else began_s) | {"waited_s": waited_s}
        found[name] = {key: round(value, 1) for key, value in figures.items()} | {"waiting": waiting, "dead": dead}
    return found


def main() -> int:
    """Prints the figures; the exit code is 1 if a healthy job is late."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--json", action="store_true", help="the figures as one JSON object on the last line")
    parser.add_argument("--only", default="", help="the cases whose name contains this")
    parser.add_argument("--after", type=float, default=160.0, help="the seconds from the repair to the end")
    parser.add_argument("--tree", type=Path, help="a checkout of another release, to measure that instead")
    arguments = parser.parse_args()
    cases = {name: case for name, case in CASES.items() if arguments.only in name}
    with (
        Sandbox() as sandbox,
        Postgres(sandbox, tcp=True, options={"fsync": "off"}) as postgres,
        tempfile.TemporaryDirectory() as folder,
    ):
        dsn = postgres.create_database("recovery")
        installation = Installation(sandbox, Path(folder), dsn, fresh=True)
        if arguments.tree:
            installation.environment |= {"PYTHONPATH": str(arguments.tree.resolve()), "PYTHONSAFEPATH": "1"}
        found = asyncio.run(measure(installation, cases, arguments.after))
    print(json.dumps(found) if arguments.json else "\n".join(f"{name:18} {each}" for name, each in found.items()))
    return int(any(each["waiting"] or each["last_s"] > cases[name].bound_s for name, each in found.items()))


if __name__ == "__main__":
    sys.exit(main())
