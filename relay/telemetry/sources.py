"""The callbacks from which metrics are read. All of them must be fast and safe to call from any thread."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass

from relay.model.destination import LearnedLimits
from relay.model.multidb import SleepState
from relay.telemetry.counters import Counters, Gauge


@dataclass(frozen=True, slots=True)
class SlotStats:
    """One destination's concurrency: requests in flight, configured limit, breaker state and adaptive limits."""

    destination: str
    used: int
    limit: int
    breaker_state: str
    learned: LearnedLimits | None = None


@dataclass(frozen=True, slots=True)
class ConnectionStats:
    """Statistics on connections to receivers. `waiting` counts the destinations that are blocked by the `budget`."""

    budget: int
    busy: int
    idle: int
    waiting: int
    waiting_handshakes: int
    full_handshakes: int
    resumed_handshakes: int


@dataclass(frozen=True, slots=True, eq=False)
class OutboxSources:
    """The metric sources of one served database. If serving restarts, a new instance counts from 0 again.

    `loop_lag_s` returns how far each background loop is behind schedule. `pool` returns the psycopg_pool statistics.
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
    is_read_only: Callable[[], bool | None] = lambda: None
    endpoints_cached: Callable[[], int] = int
    endpoints_unusable: Callable[[], int] = int


@dataclass(frozen=True, slots=True)
class DatabaseListSources:
    """The metric sources that exist only in multi-database mode.

    `states` returns the number of databases in each state. `poll_age_s` returns the time since this replica last
    checked each database for jobs. `abandoned` returns how many databases were removed with unfinished jobs.
    """

    states: Callable[[], Mapping[str, int]]
    poll_age_s: Callable[[], Mapping[str, float]]
    unusable: Callable[[], bool]
    invalid_rows: Callable[[], int]
    abandoned: Callable[[], int]


@dataclass(frozen=True, slots=True)
class MetricSources:
    """All metric sources of a replica.

    `outboxes` maps each database name to its sources, or to None if the database is not being served. In
    single-database mode, the name is "" and `database_list` is None. `loop_lag_s` covers the background loops that
    belong to no database. `sleep_states` returns each database's sleep state, and is None unless sleep is enabled.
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
