"""`make chaos SECONDS=60 SEED=1`: producers, three replicas and a receiver, under faults drawn from a seed.

The oracle is content when every committed job is final or stands visibly behind a dead one, every lane whose
producers lock their entity was delivered in strict order, no two jobs of a lane ran at any sampled instant, no claim
overtook a job it could see, no request began while a live replica had one for another job of the lane open, nothing
had to be healed, and nothing arrived twice but what was in flight when something was killed. Every change that an event
of the relay reports has its event, and no event lacks its change. One destination has expiry, latest only and a filter:
each must have discarded jobs, only such to which it applied, and never an entity's last state. Every third fault kills
all of PostgreSQL at once, with claims that are not on its disk; in a minute it must have forgotten some, or the run
shows nothing of that. Tenants add, change, pause, disable and delete endpoints all the while: an event reaches exactly
the endpoints that its INSERT could see, signed with their own secrets, and never at a URL that was replaced before.
Exit code 1 and the reasons, if not.
"""

import argparse
import asyncio
import json
import random
import shutil
import sys
from pathlib import Path

from psycopg import AsyncConnection

from relay.database.schema.migrate import migrate
from relay.local.sandbox import Sandbox
from tests.stress.chaos import oracle, rules, tenant_oracle, tenants
from tests.stress.chaos.drain import drained
from tests.stress.chaos.faults import Faults
from tests.stress.chaos.fleet import Fleet
from tests.stress.chaos.producers import LOCKED, LOOSE, Producer, RuledProducer
from tests.stress.chaos.receiver import Receiver
from tests.stress.chaos.sampler import Sampler
from tests.support.postgres import Postgres

REPLICAS = ["replica-a", "replica-b", "replica-c"]
# So long that a request outlives a crash of the database: answers take up to 0.6 of it.
DEADLINE_S = 5.0
SLOW_S = 0.6 * DEADLINE_S
LEASE_S = 10.5
# Reclaim takes a lapsed row at its second look, some two seconds after the first.
RECLAIM_S = 4.0
DRAIN_S, GRACE_S = 10.5, 21
# A crash is to find claims that are in memory alone: the log's writer would write them within 0.2 s.
SERVER = {"fsync": "off", "wal_writer_delay": "10s"}
TELLING_S = 60


async def run(sandbox: Sandbox, postgres: Postgres, seconds: int, seed: int) -> oracle.Verdict:
    """One run; the verdict."""
    dsn = postgres.create_database("chaos")
    await migrate(dsn, endpoints=True)
    async with await AsyncConnection.connect(dsn, autocommit=True) as connection:
        for file in ("history.sql", "changes.sql", "tenants.sql"):
            await connection.execute((Path(__file__).parent / file).read_bytes())
        for key in LOCKED + LOOSE:
            await connection.execute(b"INSERT INTO chaos.entity VALUES (%s)", (key,))
    receiver = Receiver(seed, hang_s=1.3 * DEADLINE_S, slow_s=SLOW_S)
    runner = await receiver.start()
    fleet = Fleet(
        sandbox, dsn, receiver.port, REPLICAS,
        replica={"lease_s": LEASE_S, "drain_s": DRAIN_S, "termination_grace_s": GRACE_S},
        defaults={"deadline_s": DEADLINE_S, "failing_after_s": 0.5, "blocked_after_s": 1},
        endpoints={**tenants.SETTINGS, "deadline_s": DEADLINE_S},
        destinations={"events": {
            "url": f"http://127.0.0.1:{receiver.port}/events", "topics": ["relay.*"], "on_dead": "skip",
            "secrets": [{"env": "CHAOS_SECRET"}],
        }, rules.NAME: {
            "url": f"http://127.0.0.1:{receiver.port}/{rules.NAME}", "topics": ["state", "note"],
            "secrets": [{"env": "CHAOS_SECRET"}], "max_age_s": rules.MAX_AGE_S, **rules.SETTINGS,
        }},
    )  # fmt: skip
    await fleet.sync()
    for name in REPLICAS:
        await fleet.start(name)
    customers = tenants.Customers(dsn, f"{seed}-customers", receiver.port)
    of_tenants = tenants.TenantProducer(dsn, f"{seed}-tenants")
    producers = [*(Producer(dsn, f"{seed}-{n}") for n in range(4)), RuledProducer(dsn, f"{seed}-rules"), of_tenants]
    faults = Faults(postgres, dsn, fleet, receiver, f"{seed}-faults", freeze_s=LEASE_S + RECLAIM_S)
    sampler = Sampler(dsn)
    async with asyncio.TaskGroup() as group:
        group.create_task(sampler.run())
        for producer in (*producers, customers):
            group.create_task(producer.run())
        await faults.run(seconds)
        # Each commit writes the claims before it to the disk, so with fewer commits a crash forgets one sooner.
        customers.stopping = of_tenants.stopping = True
        if seconds >= TELLING_S:
            await faults.crash_until_a_claim_is_forgotten()
        sampler.stopping = True
        for producer in producers:
            producer.stopping = True
    receiver.calm = True
    await customers.resume_all()
    # Half of the runs redrive the dead first; the others end with lanes standing.
    finished = await drained(dsn, redrives=random.Random(f"{seed}-drain").random() < 0.5)
    # A replica may write an event at any time, which would arrive while the oracle reads.
    await fleet.stop()
    verdict = oracle.Verdict(seed, kills=faults.kills, in_flight_at_kills=faults.in_flight_at_kills)
    if not finished:
        verdict.faults.append("some jobs were neither final nor blocked by a dead job 90 s after the last fault")
    verdict.repeatable = faults.repeatable
    verdict.crashes, verdict.forgotten_claims = faults.crashes, faults.forgotten_claims
    if seconds >= TELLING_S and not verdict.forgotten_claims:
        verdict.faults.append(f"{verdict.crashes} crashes of the database forgot no claim: the run does not test that")
    verdict.samples, verdict.doubled = sampler.samples, sampler.doubled
    verdict.healed = fleet.events("lane_healed")
    if crashes := fleet.events("loop_crashed") + fleet.events("attempt_crashed"):
        verdict.faults.append(f"{crashes} crashes in the replicas' logs")
    async with await AsyncConnection.connect(dsn, autocommit=True) as connection:
        await oracle.judge(connection, receiver.arrivals, verdict, fleet)
        await oracle.judge_events(connection, verdict)
        await oracle.judge_rules(connection, receiver.arrivals, verdict)
        tenant_oracle.judge(await tenant_oracle.read(connection), receiver.arrivals, verdict)
    await runner.cleanup()
    committed, rolled_back = sum(p.committed for p in producers), sum(p.rolled_back for p in producers)
    print(f"faults: {' '.join(faults.done)}")
    print(f"producers: {committed} transactions committed, {rolled_back} rolled back; redriven {faults.redriven}")
    print(f"replicas: lost leases {fleet.events('lease_lost')}, reclaimed {fleet.events('job_reclaimed')}")
    return verdict


def main() -> None:
    """Runs, prints the verdict, and exits with 1 when the oracle is not content."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=int, default=60)
    parser.add_argument("--seed", type=int, default=None)
    parser.add_argument("--json", action="store_true")
    parser.add_argument("--keep", type=Path, help="folder for the replicas' logs when the oracle is not content")
    arguments = parser.parse_args()
    seed = arguments.seed if arguments.seed is not None else random.SystemRandom().randrange(10**6)
    print(f"seed {seed}", flush=True)
    with Sandbox() as sandbox, Postgres(sandbox, tcp=True, options=SERVER) as postgres:
        verdict = asyncio.run(run(sandbox, postgres, arguments.seconds, seed))
        if verdict.faults and arguments.keep:
            for log in sandbox.path.glob("*.log"):
                shutil.copy(log, arguments.keep)
    for fault in verdict.faults[:40]:
        print(f"NOT HELD: {fault}")
    figures = {key: value for key, value in verdict.as_json().items() if key not in {"faults", "repeatable"}}
    print("  ".join(f"{key} {value}" for key, value in figures.items()))
    if arguments.json:
        print(json.dumps({**figures, "faults": len(verdict.faults)}))
    sys.exit(1 if verdict.faults else 0)


if __name__ == "__main__":
    main()
