"""Measures a replica's cost per job with each HTTP client: the built-in client, httpx, and httpx with an `Auth`.

The clients run in alternating rounds. The receiver responds immediately, and the time includes inserting the jobs.
"""

import statistics
import time

import psycopg

from benchmarks.catalog import Figures
from benchmarks.kit import cpu
from benchmarks.kit.counting_receiver import receiver
from benchmarks.kit.installations import running_replica, temp_installation, wait_until_drained
from benchmarks.kit.jobs import DESTINATION, connect, truncate_outbox
from tests.support.installation import Installation

CLIENTS: dict[str, dict[str, object]] = {
    "own client": {},
    "httpx": {"httpx": {}},
    "httpx, Basic": {"httpx": {"auth": "httpx:BasicAuth", "arguments": {"username": "shop", "password": "bench"}}},
    "httpx, thread": {"httpx": {"auth": "httpx_auth:HeaderApiKey", "arguments": {"api_key": "bench"}}},
}
WARM_UP = 500
_INSERT = b"""
INSERT INTO outbox.job (topic, destination, payload)
SELECT 'bench', 'bench', to_json(repeat('x', 498)) FROM generate_series(1, %s)
"""


async def measure_client(
    installation: Installation, connection: psycopg.Connection, url: str, client: str, jobs: int
) -> tuple[float, float]:
    """Returns the replica's CPU time per job in ms, and the throughput in jobs per second."""
    truncate_outbox(connection)
    async with running_replica(
        installation, {DESTINATION: {"url": url, **CLIENTS[client]}}, log={"level": "warning"}
    ) as replica:
        connection.execute(_INSERT, [WARM_UP])
        await wait_until_drained(connection, replica)
        before_s, started_s = cpu.process_cpu_s(replica.process.pid), time.monotonic()
        connection.execute(_INSERT, [jobs])
        await wait_until_drained(connection, replica)
        return 1000 * (cpu.process_cpu_s(replica.process.pid) - before_s) / jobs, jobs / (time.monotonic() - started_s)


async def measure(*, rounds: int = 5, jobs: int = 3_000) -> Figures:
    """Prints the median CPU time and throughput of each client."""
    found: dict[str, list[tuple[float, float]]] = {client: [] for client in CLIENTS}
    async with temp_installation() as installation:
        with receiver(0) as url, connect(installation.dsn) as connection:
            for _ in range(rounds):
                for client, results in found.items():
                    results.append(await measure_client(installation, connection, url, client, jobs))
    medians = {}
    print(f"{'Client':14}{'CPU ms per job':>18}{'jobs/s':>15}")
    for client, results in found.items():
        cpu_ms, per_s = map(statistics.median, zip(*results, strict=True))
        print(f"{client:14}{cpu_ms:18.2f}{per_s:15.0f}")
        medians[client] = {"cpu_ms": cpu_ms, "per_s": per_s}
    return medians
