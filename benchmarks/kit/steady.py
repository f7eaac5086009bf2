"""Measures a system's throughput and CPU usage in steady state, while it has more due jobs than it can send."""

import signal
import time
from dataclasses import dataclass

from benchmarks.kit import cpu
from benchmarks.kit.counting_receiver import fetch_arrivals, receiver
from benchmarks.kit.side_runner import SideRunner
from benchmarks.kit.sides import Side
from relay.local.sandbox import Sandbox
from tests.support.postgres import Postgres

_RAMP_UP_S = 1.0
# An upper bound on the throughput of every system.
_MAX_PER_S = 15_000


@dataclass(frozen=True)
class SteadyState:
    """Deliveries per second to a receiver that responds after `delay_s`, and the fraction of a core used."""

    side: str
    in_flight: int
    delay_s: float
    per_s: float
    client_core: float
    postgres_core: float

    @property
    def vs_ideal(self) -> float:
        """Throughput as a fraction of the ideal, which is concurrency divided by response time."""
        return self.per_s * self.delay_s / self.in_flight

    @property
    def postgres_ms(self) -> float:
        """PostgreSQL's CPU time per job."""
        return 1000 * self.postgres_core / self.per_s


def measure_steady_state(
    sandbox: Sandbox, postgres: Postgres, side: Side, in_flight: int, delay_s: float, seconds: float
) -> SteadyState:
    """Counts arrivals for `seconds`, starting 1 s after the release of a backlog that outlasts the measurement."""
    runner = SideRunner(sandbox, postgres, side)
    max_per_s = in_flight / delay_s if delay_s else _MAX_PER_S
    with receiver(1000 * delay_s) as url, runner.running(url, in_flight) as process, runner.connect() as connection:
        process.send_signal(signal.SIGSTOP)
        runner.insert(int(max_per_s * (_RAMP_UP_S + seconds + 1)), 500)
        connection.execute("ANALYZE")
        process.send_signal(signal.SIGCONT)
        time.sleep(_RAMP_UP_S)
        before, meter = fetch_arrivals(url)[0], cpu.Meter(postgres, [process])
        time.sleep(seconds)
        jobs, spent = fetch_arrivals(url)[0] - before, meter.spent()
        connection.execute(f"TRUNCATE {side.table}".encode())  # discard the rest of the backlog before shutdown
    per_s, client_core, postgres_core = (each / spent.wall_s for each in (jobs, spent.client_s, spent.postgres_s))
    return SteadyState(side.name, in_flight, delay_s, per_s, client_core, postgres_core)
