"""How punctual timers are beside a million future ones, and how a burst fires. The replica has default settings.

The exit code is 1 if a timer has fired more than 2 s after its time and more than 6 s after its commit.
"""

import argparse
import json
import random
import statistics
import subprocess
import sys
import time
from itertools import pairwise

import psycopg

from benchmarks.jobs import NAME, PAYLOAD
from benchmarks.rig import Rig
from benchmarks.stage import ENVIRONMENT
from relay.local.sandbox import Sandbox
from tests.support.postgres import Postgres

_SCHEDULE = """
SELECT max(outbox.schedule(%s, n::text, now() + %s * interval '1 s', %s::json, destination => 'bench'))
  FROM generate_series(1, %s) n
"""
_FUTURE = b"""
INSERT INTO outbox.timer (tenant, topic, name, run_at, created_at, priority, idempotency_key, payload)
SELECT '', 'future', n, now() + interval '1 day' + n * interval '1 s', now(), 1, n, '{}' FROM generate_series(1, %s) n
"""
_JOBS = b"INSERT INTO outbox.job (destination, topic, payload) SELECT 'bench', 't', '{}' FROM generate_series(1, 1000)"
_PAGES = """
SELECT sum(heap_blks_read + heap_blks_hit + idx_blks_read + idx_blks_hit)::bigint
  FROM pg_statio_user_tables
 WHERE relname = 'timer'
"""
_ALONE = "SELECT count(*) = 1 FROM pg_stat_activity WHERE datname = current_database()"
_FIRED_AT = "SELECT max(created_at) FROM outbox.job WHERE topic = %s"
_HAS_DUE = "SELECT min(run_at) <= now() FROM outbox.timer WHERE failed_at IS NULL"
# All jobs of a firing have the time at which its transaction began.
_FIRINGS = b"SELECT DISTINCT created_at FROM outbox.job WHERE topic = 'burst' ORDER BY 1"


def pages_so_far(rig: Rig) -> int:
    """Returns how many pages of the timers have been read. A session reports them when it ends."""
    with rig.connect() as connection:
        while not rig.row(connection, _ALONE)[0]:
            time.sleep(0.1)
        return rig.row(connection, _PAGES)[0]


def pages_of_other_work(rig: Rig, url: str) -> int:
    """Returns the pages of the timers that a replica's start, 1,000 deliveries and `relay status` read together."""
    before = pages_so_far(rig)
    with rig.connect() as connection, rig.replica({NAME: {"url": url}}) as replica:
        connection.execute(_JOBS)
        rig.drained(connection)
        status = [*list(replica.args)[:-1], "status"]
        subprocess.run(status, env=ENVIRONMENT, stdout=subprocess.DEVNULL, check=True)
    return pages_so_far(rig) - before


def delay_s(rig: Rig, connection: psycopg.Connection, topic: str, in_s: float) -> float:
    """Sets one timer, and returns how long after its time it has fired."""
    (run_at,) = rig.row(connection, _SCHEDULE, topic, in_s, PAYLOAD, 1)
    while (fired_at := rig.row(connection, _FIRED_AT, topic)[0]) is None:
        time.sleep(0.1)
    return (fired_at - run_at).total_seconds()


def delays_s(rig: Rig, connection: psycopg.Connection, in_s: float, samples: int) -> dict[str, float]:
    """Sets one timer at a time, at random points between two heartbeats, so that no timer helps another."""
    rng, found = random.Random(0), []
    for number in range(samples):
        time.sleep(rng.uniform(0.0, 5.0) if number else 0.0)
        found.append(delay_s(rig, connection, f"in-{in_s}-{number}", in_s))
    return {"median_s": round(statistics.median(found), 3), "worst_s": round(max(found), 3)}


def burst(rig: Rig, connection: psycopg.Connection, timers: int) -> dict[str, float]:
    """Fires timers that are due together, while the replica delivers their jobs."""
    rig.row(connection, _SCHEDULE, "burst", 0, PAYLOAD, timers)
    while rig.row(connection, _HAS_DUE)[0]:
        time.sleep(0.5)
    began = [at for (at,) in connection.execute(_FIRINGS)]
    gaps_ms = [1000 * (second - first).total_seconds() for first, second in pairwise(began)]
    return {
        "seconds": round(sum(gaps_ms) / 1000, 1),
        "transactions": len(began),
        "median_ms": round(statistics.median(gaps_ms), 1),
        "worst_ms": round(max(gaps_ms), 1),
    }


def main() -> int:
    """Prints the figures as one line of JSON. Returns the exit code."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--future", type=int, default=1_000_000)
    parser.add_argument("--burst", type=int, default=100_000)
    parser.add_argument("--samples", type=int, default=10)
    arguments = parser.parse_args()
    with Sandbox() as sandbox, Postgres(sandbox, tcp=True) as postgres:
        rig = Rig(sandbox, postgres)
        with rig.connect() as connection:
            connection.execute(_FUTURE, [arguments.future])
            connection.execute("VACUUM (ANALYZE) outbox.timer")
        with rig.receiver(0) as url:
            pages = pages_of_other_work(rig, url)
            with rig.connect() as connection, rig.replica({NAME: {"url": url}}):
                at_once, later = (delays_s(rig, connection, in_s, arguments.samples) for in_s in (0, 6))
                print(f"pages: {pages}; due at the commit: {at_once}; due later: {later}", file=sys.stderr)
                fired = burst(rig, connection, arguments.burst)
    figures = {"pages_of_other_work": pages, "due_at_commit": at_once, "due_in_6_s": later, "due_together": fired}
    print(json.dumps(vars(arguments) | figures))
    return 0 if at_once["worst_s"] <= 6 and later["worst_s"] <= 2 else 1


if __name__ == "__main__":
    sys.exit(main())
