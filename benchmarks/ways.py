"""What a job costs one replica on each way of sending: its own client, httpx, and httpx with an Auth.

    python -m benchmarks.ways [--rounds 5] [--jobs 3000]

The ways take turns. The receiver answers at once, and the time includes the INSERT of the jobs.
"""

import argparse
import statistics
import time

import psycopg

from benchmarks import cpu
from benchmarks.jobs import NAME
from benchmarks.rig import Rig
from relay.local.sandbox import Sandbox
from tests.support.postgres import Postgres

WAYS: dict[str, dict[str, object]] = {
    "own client": {},
    "httpx": {"httpx": {}},
    "httpx, Basic": {"httpx": {"auth": "httpx:BasicAuth", "arguments": {"username": "shop", "password": "bench"}}},
}
WARM_UP = 500
_LEFT = b"SELECT count(*) FROM outbox.job WHERE status <> 'done'"
_INSERT = b"""
INSERT INTO outbox.job (topic, destination, payload)
SELECT 'bench', 'bench', to_json(repeat('x', 498)) FROM generate_series(1, %s)
"""


def measured(rig: Rig, connection: psycopg.Connection, url: str, way: str, jobs: int) -> tuple[float, float]:
    """Returns the replica's milliseconds of CPU time for a job, and the jobs a second."""
    rig.empty(connection)
    with rig.replica({NAME: {"url": url, **WAYS[way]}}, log={"level": "warning"}) as replica:

        def deliver(number: int) -> None:
            connection.execute(_INSERT, [number])
            while connection.execute(_LEFT).fetchone() != (0,):
                assert replica.poll() is None, "the replica ended early"
                time.sleep(0.05)

        deliver(WARM_UP)
        before_s, started_s = cpu.process_s(replica.pid), time.monotonic()
        deliver(jobs)
        return 1000 * (cpu.process_s(replica.pid) - before_s) / jobs, jobs / (time.monotonic() - started_s)


def main() -> None:
    """Prints the medians."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--jobs", type=int, default=3_000)
    arguments = parser.parse_args()
    found: dict[str, list[tuple[float, float]]] = {way: [] for way in WAYS}
    with Sandbox() as sandbox, Postgres(sandbox, tcp=True) as postgres:
        rig = Rig(sandbox, postgres)
        with rig.receiver(0) as url, rig.connect() as connection:
            for _ in range(arguments.rounds):
                for way, figures in found.items():
                    figures.append(measured(rig, connection, url, way, arguments.jobs))
    print(f"{'way':14}{'CPU ms for a job':>18}{'jobs a second':>15}")
    for way, figures in found.items():
        cpu_ms, per_s = map(statistics.median, zip(*figures, strict=True))
        print(f"{way:14}{cpu_ms:18.2f}{per_s:15.0f}")


if __name__ == "__main__":
    main()
