"""What a seed chooses: the features, the settings and the incidents of a run; and the bounds that follow from them."""

import random
from collections.abc import Collection, Iterable, Mapping
from dataclasses import asdict, dataclass
from itertools import combinations

from tests.stress.chaos.incidents import INCIDENTS, Incident

FEATURES = (
    "databases", "sleep", "endpoints", "captures", "rules", "bodies", "totals", "https", "pooler", "notify",
    "one_login", "until_idle", "distance", "slow_commits", "timers",
)  # fmt: skip
#: The relay refuses this pair: limits for the fleet are counted in one database.
INCOMPATIBLE_FEATURES = ("databases", "totals")

# These two decide how long a run takes, so every run has them short. A request outlives a crash of the database.
DEADLINE_S, LEASE_S = 5.0, 10.5
#: The pause between two runs of `relay run --until-idle` under one name.
CRON_S = 2.0
#: So many of several databases have all the producers. The others are quiet, and share a server.
BUSY_DATABASES = 4

# Each setting has a tiny value, its default, and a large one. The last five have no default.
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
# What the pages give for these: a replica's beat, its look at the file, a database's turn, and a waking.
_BEAT_S, _IDLE_POLL_S, _RELOAD_S, _TURN_S, _WAKING_S = 5.0, 5.0, 4.0, 6.0, 1.5
_SPARE_S = 2.0


@dataclass(frozen=True)
class Plan:
    """`retry_base_s` is that of the destinations whose jobs wait for a repair. Others retry within half a second.

    `commands_wake` says whether the operators' file has `web.wake_url`.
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
        """Whether one of `FEATURES` is on."""
        assert feature in FEATURES, feature
        return feature in self.features

    def as_json(self) -> dict[str, object]:
        """Plain values, without the settings that have no effect."""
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
        """The incidents."""
        return [INCIDENTS[name] for name in self.incidents]

    @property
    def sleeps(self) -> bool:
        """Whether replicas let go of a database without work."""
        return self.has("sleep") or self.has("until_idle")

    @property
    def wakes(self) -> bool:
        """Whether visits are so rare that the application and the relay send wake requests."""
        return self.sleeps and self.visit_s > _IDLE_POLL_S

    @property
    def reclaim_s(self) -> float:
        """How long after a claim its job may start again, if the replica has vanished."""
        # A sweep takes an expired lease at its second look, and waits 8 s after an outage.
        return LEASE_S + 2 * self.sweep_s + 8.0

    @property
    def reload_s(self) -> float:
        """How long a replica may use the old file. A run never reloads."""
        return (self.time_limit_s + DEADLINE_S if self.has("until_idle") else _RELOAD_S) + _SPARE_S

    def bound_s(self, *, quiet: bool = False) -> float:
        """How long a job of a healthy destination may wait, in a busy database or in a quiet one."""
        look_s = max(self.poll_s, _IDLE_POLL_S if self.has("notify") else 0.0)
        if self.sleeps and not self.wakes:
            look_s = max(look_s, self.visit_s)
        if self.has("until_idle"):
            # All runs may end together, after a request of their own, and the next ones wait for a silent database.
            look_s += DEADLINE_S + CRON_S + (DEADLINE_S if self.has("databases") else 0.0)
        # A receiver that begins to hang can fill a small budget once.
        budget_s = DEADLINE_S if (self.connection_budget or 10**6) < 100 else 0.0
        return look_s + _BEAT_S + budget_s + self._line_s(quiet=quiet) + _SPARE_S

    def _line_s(self, *, quiet: bool) -> float:
        """The wait for a place among the databases that are awake."""
        # A server can have one more than its share, since databases join.
        rivals = (self.quiet_databases if quiet else BUSY_DATABASES // 2 + 1) - self.max_awake
        if not (self.sleeps and self.has("databases")) or rivals <= 0:
            return 0.0
        # A database keeps its place until its requests have ended, and for a whole turn if it has steady work.
        return rivals / self.max_awake * (_WAKING_S if quiet else _TURN_S + DEADLINE_S)


def choose_plan(seed: int, with_: Collection[str] = (), without: Collection[str] = ()) -> Plan:
    """The installation of a seed. Features and incidents can be forced on or off, which changes no other choice."""

    def dice(name: str) -> random.Random:
        return random.Random(f"{seed} {name}")

    def is_on(name: str, chance: float) -> bool:
        return name in with_ or (name not in without and dice(name).random() < chance)

    # A run is a kind of sleep, so it gets the smaller chance.
    features = [name for name in FEATURES if is_on(name, 0.25 if name == "until_idle" else 0.5)]
    if set(INCOMPATIBLE_FEATURES) <= set(features):
        features.remove("databases" if "totals" in with_ else "totals")
    sizes = {name: dice(name).choice(values) for name, values in _SIZES.items()}
    if "until_idle" in features:
        sizes["visit_s"] = _SIZES["visit_s"][0]  # the time between two runs
        if "distance" in features:
            # A run's share of `rate_per_s_total` begins 5 s after its start, which takes longer at a distance. Within
            # 8 s it would then send too little to finish the backlog.
            sizes["time_limit_s"] += sizes["round_trip_ms"] / 5
    possible = (name for name, each in INCIDENTS.items() if each.fits(features))
    incidents = tuple(name for name in possible if is_on(name, 0.6))
    return Plan(seed, tuple(features), incidents, is_on("commands_wake", 0.5), **sizes)


def uncovered_pairs(plans: Iterable[Plan]) -> list[tuple[str, str]]:
    """The pairs of features that none of them had together."""
    had = {pair for each in plans for pair in combinations(each.features, 2)}
    return [pair for pair in combinations(FEATURES, 2) if pair not in had and pair != INCOMPATIBLE_FEATURES]
