"""Derives a chaos run's features, settings and incidents from its seed, and computes the resulting delay bounds."""

import random
from collections.abc import Collection, Iterable, Mapping
from dataclasses import asdict, dataclass
from itertools import combinations

from tests.stress.chaos.incidents import INCIDENTS, Incident

FEATURES = (
    "databases", "sleep", "endpoints", "captures", "rules", "bodies", "totals", "https", "pooler", "notify",
    "one_login", "until_idle", "distance", "slow_commits", "timers",
)  # fmt: skip
#: The relay rejects this combination, because fleet-wide limits are tracked in a single database.
INCOMPATIBLE_FEATURES = ("databases", "totals")

# The deadline and the lease determine how long a run takes, so both are always short. The deadline is still long enough
# for a request to outlast a database crash.
DEADLINE_S, LEASE_S = 5.0, 10.5
#: The interval at which exited `relay run --until-idle` processes are restarted.
CRON_S = 2.0
#: The number of databases that run all producers in a multi-database run. The others are quiet and share one server.
BUSY_DATABASES = 4

# The choices for each setting: a tiny value, the default, and a large value. The last five have no default.
_SIZES: Mapping[str, tuple[float | None, ...]] = {
    "max_in_flight": (2, 64, 1000),
    "connection_max_age_s": (1, 60, 3600),
    "retry_base_s": (0.2, 5, 3600),
    "pool_size": (2, 4, 10),
    "statement_timeout_s": (4, 30, 300),
    "poll_s": (0.2, 1, 3),
    "sweep_s": (0.5, 5, 8),
    "connection_budget": (32, None, 4096),
    "payload_budget_bytes": (2**20, 2**28, 2**32),
    "visit_s": (3, 300, 3600),
    "max_awake": (1, 16, 1000),
    "sleep_after_s": (0.2, 1, 4),
    "quiet_databases": (2, 5, 12),
    "time_limit_s": (8, 20, 300),
    "round_trip_ms": (2, 10, 30),
    "commit_ms": (2, 5, 20),
}
# Documented times: heartbeat, idle poll, config reload, a database's turn at being awake, and waking a database.
_BEAT_S, _IDLE_POLL_S, _RELOAD_S, _TURN_S, _WAKING_S = 5.0, 5.0, 4.0, 6.0, 1.5
_SPARE_S = 2.0


@dataclass(frozen=True)
class Plan:
    """The features, incidents and settings of one run.

    `retry_base_s` applies to the destinations with incidents, whose jobs wait for a repair. Other destinations retry
    within half a second. `commands_wake` is whether the config file for CLI commands sets `web.wake_url`.
    """

    seed: int
    features: tuple[str, ...]
    incidents: tuple[str, ...]
    commands_wake: bool
    max_in_flight: int
    connection_max_age_s: float
    retry_base_s: float
    pool_size: int
    statement_timeout_s: float
    poll_s: float
    sweep_s: float
    connection_budget: int | None
    payload_budget_bytes: int
    visit_s: float
    max_awake: int
    sleep_after_s: float
    quiet_databases: int
    time_limit_s: float
    round_trip_ms: int
    commit_ms: int

    def has(self, feature: str) -> bool:
        """Whether a feature from `FEATURES` is enabled."""
        assert feature in FEATURES, feature
        return feature in self.features

    def as_json(self) -> dict[str, object]:
        """Returns the plan as a dictionary, without the settings that have no effect."""
        unused = {
            "commands_wake": self.wakes,
            "visit_s": self.sleeps,
            "sleep_after_s": self.has("sleep"),
            "max_awake": self.sleeps and self.has("databases"),
            "quiet_databases": self.has("databases"),
            "time_limit_s": self.has("until_idle"),
            "round_trip_ms": self.has("distance"),
            "commit_ms": self.has("slow_commits"),
        }
        return {key: value for key, value in asdict(self).items() if unused.get(key, True)}

    @property
    def broken(self) -> list[Incident]:
        """The plan's incidents as `Incident` objects."""
        return [INCIDENTS[name] for name in self.incidents]

    @property
    def sleeps(self) -> bool:
        """Whether replicas disconnect from a database that has no work."""
        return self.has("sleep") or self.has("until_idle")

    @property
    def wakes(self) -> bool:
        """Whether visits are so rare that the application and the relay send wake requests."""
        return self.sleeps and self.visit_s > _IDLE_POLL_S

    @property
    def reclaim_s(self) -> float:
        """The maximum time from a claim until its job starts again, if the replica has died."""
        # Reclaiming an expired lease takes two sweeps, and the sweep waits 8 s after a database outage.
        return LEASE_S + 2 * self.sweep_s + 8.0

    @property
    def reload_s(self) -> float:
        """How long a replica may keep using an old config file. `relay run --until-idle` only reads it at startup."""
        return (self.time_limit_s + DEADLINE_S if self.has("until_idle") else _RELOAD_S) + _SPARE_S

    def bound_s(self, *, quiet: bool = False) -> float:
        """Returns the maximum delay allowed for a job of a healthy destination, in a busy or a `quiet` database."""
        look_s = max(self.poll_s, _IDLE_POLL_S if self.has("notify") else 0.0)
        if self.sleeps and not self.wakes:
            look_s = max(look_s, self.visit_s)
        if self.has("until_idle"):
            # All processes may exit together after waiting for a request, and their successors may then wait for an
            # unresponsive database.
            look_s += DEADLINE_S + CRON_S + (DEADLINE_S if self.has("databases") else 0.0)
        # When a receiver starts to hang, its requests can exhaust a small connection budget for one deadline.
        budget_s = DEADLINE_S if (self.connection_budget or 10**6) < 100 else 0.0
        return look_s + _BEAT_S + budget_s + self._line_s(quiet=quiet) + _SPARE_S

    def _line_s(self, *, quiet: bool) -> float:
        """Returns how long a database may wait for one of the `max_awake` permits."""
        # A server can host one more than its share of the busy databases, because databases join during the run.
        rivals = (self.quiet_databases if quiet else BUSY_DATABASES // 2 + 1) - self.max_awake
        if not (self.sleeps and self.has("databases")) or rivals <= 0:
            return 0.0
        # A database keeps its permit until its requests finish, and for a whole turn if it has continuous work.
        return rivals / self.max_awake * (_WAKING_S if quiet else _TURN_S + DEADLINE_S)


def choose_plan(seed: int, with_: Collection[str] = (), without: Collection[str] = ()) -> Plan:
    """Returns the plan for a seed. Forcing a feature or incident on or off does not affect the other random choices."""

    def dice(name: str) -> random.Random:
        return random.Random(f"{seed} {name}")

    def is_on(name: str, chance: float) -> bool:
        return name in with_ or (name not in without and dice(name).random() < chance)

    # `until_idle` also makes databases sleep, so it gets a lower probability.
    features = [name for name in FEATURES if is_on(name, 0.25 if name == "until_idle" else 0.5)]
    if set(INCOMPATIBLE_FEATURES) <= set(features):
        features.remove("databases" if "totals" in with_ else "totals")
    sizes = {name: dice(name).choice(values) for name, values in _SIZES.items()}
    if "until_idle" in features:
        sizes["visit_s"] = _SIZES["visit_s"][0]  # `visit_s` is the time between two processes
        if "distance" in features:
            # A process gets its share of `rate_per_s_total` 5 s after it starts, or later with network latency. With a
            # time limit of 8 s, it would then send too little to drain the backlog.
            sizes["time_limit_s"] += sizes["round_trip_ms"] / 5
    possible = (name for name, each in INCIDENTS.items() if each.fits(features))
    incidents = tuple(name for name in possible if is_on(name, 0.6))
    return Plan(seed, tuple(features), incidents, is_on("commands_wake", 0.5), **sizes)


def uncovered_pairs(plans: Iterable[Plan]) -> list[tuple[str, str]]:
    """Returns the compatible pairs of features that no plan combined."""
    had = {pair for each in plans for pair in combinations(each.features, 2)}
    return [pair for pair in combinations(FEATURES, 2) if pair not in had and pair != INCOMPATIBLE_FEATURES]
