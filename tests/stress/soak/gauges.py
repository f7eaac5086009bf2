"""Gauges that must not grow in the soak test: memory, file descriptors, connections, and table and index sizes."""

import os
import statistics
from collections.abc import Mapping, Sequence
from dataclasses import asdict, astuple, dataclass, fields
from pathlib import Path

from psycopg import AsyncConnection

from tests.stress.soak.replicas import RETENTION

_DATABASE = b"""
SELECT (SELECT max((SELECT count(*) FROM pg_stat_activity WHERE application_name LIKE 'relay ' || name || '-%%'))
          FROM unnest(%s::text[]) AS name),
       pg_table_size('outbox.job') / 1024, pg_indexes_size('outbox.job') / 1024,
       pg_total_relation_size('outbox.attempt') / 1024,
       (SELECT coalesce(extract(epoch FROM now() - min(finished_at)), 0)::integer FROM outbox.job WHERE status = 'done')
"""
# A gauge's trend line may rise by `_SHARE` of its mean or by its `_SLACK`, whichever is larger. This allows for an
# extra page, a late vacuum, or a connection pool that refills after the switchover.
_SHARE = 0.05
_SLACK = {
    "rss_kib": 2048, "descriptors": 6, "connections": 3, "job_kib": 512, "indexes_kib": 512, "attempt_kib": 512,
    "kept_s": 10,
}  # fmt: skip

# Hard limits for each reading. A replica's connections are its pool and its listener. Its descriptors are those
# connections, one socket per slot for two destinations and four endpoints, as many sockets again that are closing, and
# 16 for any process. Retention may lag by one minute.
_MAX = {"connections": 4 + 2, "descriptors": 4 + 2 + 2 * (2 * 64 + 4 * 16) + 16, "kept_s": RETENTION["done_s"] + 60}


@dataclass(frozen=True)
class Gauges:
    """One reading. The first three fields are maximums over the replicas. `kept_s` is the oldest done job's age."""

    rss_kib: int
    descriptors: int
    connections: int
    job_kib: int
    indexes_kib: int
    attempt_kib: int
    kept_s: int

    def __str__(self) -> str:
        return ", ".join(f"{name} {value}" for name, value in asdict(self).items())


@dataclass(frozen=True)
class Trend:
    """A linear fit of one gauge's readings: their mean, and the increase per hour and over the measured period."""

    name: str
    mean: float
    per_hour: float
    in_run: float

    @property
    def flat(self) -> bool:
        """Whether any increase is within the allowed noise. A falling gauge also counts as flat."""
        return self.in_run <= max(_SLACK[self.name], _SHARE * self.mean)

    def __str__(self) -> str:
        return f"{self.name:12} mean {self.mean:10.1f}  {self.in_run:+8.1f} in the run  {self.per_hour:+10.1f} an hour"


async def read(connection: AsyncConnection, pids: Mapping[str, int]) -> Gauges:
    """Reads the gauges of the database and the replicas. `pids` maps replica names to process ids."""
    row = await (await connection.execute(_DATABASE, (list(pids),))).fetchone()
    assert row is not None
    descriptors = max(len(os.listdir(f"/proc/{pid}/fd")) for pid in pids.values())  # noqa: PTH208 - only counted
    return Gauges(max(map(_rss_kib, pids.values())), descriptors, *row)


def _rss_kib(pid: int) -> int:
    """Returns a process's resident memory in KiB, or 0 for a zombie process."""
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return next((int(line.split()[1]) for line in lines if line.startswith("VmRSS:")), 0)


def check_limits(readings: Sequence[Gauges]) -> list[str]:
    """Returns a message for each gauge that exceeded its hard limit in any reading."""
    reached = {name: max((getattr(each, name) for each in readings), default=0) for name in _MAX}
    return [f"{name} reached {most}, and may be {_MAX[name]}" for name, most in reached.items() if most > _MAX[name]]


def trends(readings: Sequence[tuple[float, Gauges]]) -> list[Trend]:
    """Returns the trend of each gauge, given (time in seconds, reading) pairs."""
    times_s = [at_s for at_s, _ in readings]
    found = []
    columns = zip(*(astuple(gauges) for _, gauges in readings), strict=True)
    for each, values in zip(fields(Gauges), columns, strict=True):
        slope = statistics.linear_regression(times_s, values).slope
        mean, in_run = statistics.fmean(values), (times_s[-1] - times_s[0]) * slope
        found.append(Trend(each.name, mean, 3600 * slope, in_run))
    return found
