"""Measures CPU time as the operating system reports it, for one process or for a server and its children."""

import os
import subprocess
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from tests.support.postgres import Postgres

_TICKS_PER_S = os.sysconf("SC_CLK_TCK")


@dataclass(frozen=True)
class CpuUsage:
    """Wall-clock seconds, and CPU seconds of the client processes and of PostgreSQL."""

    wall_s: float
    client_s: float
    postgres_s: float


class Meter:
    """Measures the CPU time that the clients and PostgreSQL use from the moment of its creation."""

    def __init__(self, postgres: Postgres, clients: Sequence[subprocess.Popen[bytes]]) -> None:
        assert postgres.pid is not None
        self._postgres_pid = postgres.pid
        self._clients = clients
        self._before = self._now()

    def spent(self) -> CpuUsage:
        """Returns the usage since the meter was created."""
        before, now = self._before, self._now()
        return CpuUsage(now.wall_s - before.wall_s, now.client_s - before.client_s, now.postgres_s - before.postgres_s)

    def _now(self) -> CpuUsage:
        client_s = sum(process_cpu_s(client.pid) for client in self._clients)
        return CpuUsage(time.monotonic(), client_s, tree_s(self._postgres_pid))


def process_cpu_s(pid: int) -> float:
    """Returns a process's user and system CPU time with microsecond precision, or 0 if the process has exited."""
    try:
        return time.clock_gettime(~pid << 3 | 2)  # the clock that clock_getcpuclockid(3) returns
    except OSError:
        return 0.0


def tree_s(pid: int) -> float:
    """Returns the user and system CPU time of a process, its running children and its reaped children."""
    reaped_ticks = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[13:15]
    return sum(map(process_cpu_s, (pid, *child_pids(pid)))) + sum(map(int, reaped_ticks)) / _TICKS_PER_S


def child_pids(pid: int) -> list[int]:
    """Returns the PIDs of a process's children."""
    return [int(child) for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]
