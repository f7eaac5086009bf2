"""What must not grow: a replica's memory, descriptors and connections, and the size of its tables and indexes."""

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
# By how much a line through the readings may rise, as a share of their mean, and in the gauge's unit: the larger of the
# two. A page more, or a vacuum that came late, is no trend; nor is a pool that fills up after the switchover.
_SHARE = 0.05
_SLACK = {
    "rss_kib": 2048, "descriptors": 6, "connections": 3, "job_kib": 512, "indexes_kib": 512, "attempt_kib": 512,
    "kept_s": 10,
}  # fmt: skip

# What a replica may have open at any time: its pool and its listener; and these, a socket for each slot of two
# destinations and four endpoints, as many that are closing, and what any process has. Retention may be a minute behind.
_MOST = {"connections": 4 + 2, "descriptors": 4 + 2 + 2 * (2 * 64 + 4 * 16) + 16, "kept_s": RETENTION["done_s"] + 60}


@dataclass(frozen=True)
class Gauges:
    """One reading. The first three are the most of any replica, and `kept_s` is the age of the oldest done job."""

    rss_kib: int
    descriptors: int
    connections: int
    job_kib: int
    indexes_kib: int
    attempt_kib: int
    kept_s: int

    def __str__(self) -> str:
        """For people."""
        return ", ".join(f"{name} {value}" for name, value in asdict(self).items())


@dataclass(frozen=True)
class Trend:
    """A line through one gauge's readings: their mean, and the rise in an hour and in the run."""

    name: str
    mean: float
    per_hour: float
    in_run: float

    @property
    def flat(self) -> bool:
        """Whether it does not rise by more than noise; what falls does not grow."""
        return self.in_run <= max(_SLACK[self.name], _SHARE * self.mean)

    def __str__(self) -> str:
        """For people."""
        return f"{self.name:12} mean {self.mean:10.1f}  {self.in_run:+8.1f} in the run  {self.per_hour:+10.1f} an hour"


async def read(connection: AsyncConnection, pids: Mapping[str, int]) -> Gauges:
    """The gauges of the replicas with these names and process ids, and of the database's tables."""
    row = await (await connection.execute(_DATABASE, (list(pids),))).fetchone()
    assert row is not None
    descriptors = max(len(os.listdir(f"/proc/{pid}/fd")) for pid in pids.values())  # noqa: PTH208 - the count is all
    return Gauges(max(map(_rss_kib, pids.values())), descriptors, *row)


def _rss_kib(pid: int) -> int:
    """A process that has ended, and was not waited for yet, has none."""
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return next((int(line.split()[1]) for line in lines if line.startswith("VmRSS:")), 0)


def check_limits(readings: Sequence[Gauges]) -> list[str]:
    """Returns a sentence for each gauge that was ever above its bound."""
    reached = {name: max((getattr(each, name) for each in readings), default=0) for name in _MOST}
    return [f"{name} reached {most}, and may be {_MOST[name]}" for name, most in reached.items() if most > _MOST[name]]


def trends(readings: Sequence[tuple[float, Gauges]]) -> list[Trend]:
    """The trend of each gauge over readings, each with its time (s)."""
    times_s = [at_s for at_s, _ in readings]
    found = []
    columns = zip(*(astuple(gauges) for _, gauges in readings), strict=True)
    for each, values in zip(fields(Gauges), columns, strict=True):
        slope = statistics.linear_regression(times_s, values).slope
        mean, in_run = statistics.fmean(values), (times_s[-1] - times_s[0]) * slope
        found.append(Trend(each.name, mean, 3600 * slope, in_run))
    return found
