"""What the metrics are read from. All functions here are fast and may be called from any thread."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass

from relay.model.destination import Learned
from relay.model.multidb import SleepState
from relay.telemetry.counters import Counters, Gauge


@dataclass(frozen=True, slots=True)
class SlotStats:
    """The slots of one destination: how many are in use, how many there are, and what its flow control knows."""

    destination: str
    used: int
    limit: int
    breaker_state: str
    learned: Learned | None = None


@dataclass(frozen=True, slots=True)
class ConnectionStats:
    """The connections to receivers, and how many destinations are `waiting` for a slot of the connection `budget`."""

    budget: int
    busy: int
    idle: int
    waiting: int
    waiting_handshakes: int
    full_handshakes: int
    resumed_handshakes: int


@dataclass(frozen=True, slots=True, eq=False)
class OutboxSources:
    """The values of one database while it is served. If it is served anew, it has new sources that count from 0.

    `behind_s` returns for each loop by how many seconds it is late, `pool` the statistics of psycopg_pool.
    """

    counters: Counters
    leases_lost: Callable[[], int]
    lanes_healed: Callable[[], int]
    loop_lag_s: Callable[[], Iterable[tuple[str, float]]]
    pool: Callable[[], Mapping[str, int]]
    sample: Callable[[], Iterable[Gauge]]
    sample_age_s: Callable[[], float]
    listening: Callable[[], bool | None]
    listen_failures: Callable[[], int]
    clock_offset_s: Callable[[], float | None]
    notify_enabled: Callable[[], bool | None] = lambda: None
    endpoints_cached: Callable[[], int] = int
    endpoints_unusable: Callable[[], int] = int


@dataclass(frozen=True, slots=True)
class DatabaseListSources:
    """The values of a relay that has several databases.

    `states` returns the number of databases in each state, and `poll_age_s` for each database how long ago this
    replica last checked it for jobs. `abandoned` returns how many have left with unfinished jobs.
    """

    states: Callable[[], Mapping[str, int]]
    poll_age_s: Callable[[], Mapping[str, float]]
    unusable: Callable[[], bool]
    invalid_rows: Callable[[], int]
    abandoned: Callable[[], int]


@dataclass(frozen=True, slots=True)
class MetricSources:
    """The values of a replica.

    `outboxes` returns every database by its name, with None for one that is not served. A single database has the name
    "", and no `databases`. `behind_s` is for the loops that belong to no database. `rests` returns the sleep state of
    each database, and is None unless databases sleep.
    """

    outboxes: Callable[[], Mapping[str, OutboxSources | None]]
    slots: Callable[[], Iterable[SlotStats]]
    connections: Callable[[], ConnectionStats]
    loop_lag_s: Callable[[], Iterable[tuple[str, float]]]
    config_outdated: Callable[[], bool]
    events_lost: Callable[[], int]
    database_list: DatabaseListSources | None = None
    sleep_states: Callable[[], Mapping[str, SleepState]] | None = None
    proxy_down: Callable[[], bool] = bool
