"""The two sizes of a run, and the limits of its figures."""

from dataclasses import dataclass

MAX_CONNECTIONS = 200
#: The replicas' names, which are also those of their roles.
REPLICAS = ("one", "two")
POOL_SIZE = 2
SLEEP_AFTER_S = 2
#: Jobs a second for each busy database, while latencies are measured.
BUSY_PER_S = 2
#: Jobs for each database in the herd.
HERD = 10


@dataclass(frozen=True)
class Limit:
    """A `timed` figure depends on the machine's speed."""

    unit: str
    bound: float | None = None
    at_least: bool = False
    timed: bool = False

    def holds(self, figure: float) -> bool:
        """Whether a figure keeps the must."""
        return self.bound is None or (figure >= self.bound if self.at_least else figure <= self.bound)


@dataclass(frozen=True)
class Plan:
    """`woken` databases get a job and a request, and `visited` ones only a job. The busy ones share `backlog` jobs.

    A job that has not arrived after `deadline_s` is lost. On a `noisy` machine the timed figures are only printed.
    """

    databases: int
    busy: int
    max_awake: int
    visit_s: int
    woken: int
    visited: int
    backlog: int
    idle_s: float
    deadline_s: float
    noisy: bool

    @property
    def names(self) -> list[str]:
        """All databases, the busy ones first."""
        return [f"db{number}" for number in range(self.databases)]

    @property
    def limits(self) -> dict[str, Limit]:
        """The limit of each figure."""
        return {
            "visit_cpu_replica": Limit("ms"),
            "visit_cpu_server": Limit("ms"),
            "deliveries": Limit("x", 0.6, at_least=True, timed=True),
            "wake": Limit("ms", 500, timed=True),
            "visit": Limit("s", self.visit_s + 5, timed=True),
            "herd": Limit("s"),
            "memory": Limit("MiB", 250),
            "connections": Limit("", self.max_awake * (POOL_SIZE + 1) + 6),
            "refused": Limit("", 0),
        }


FULL = Plan(
    databases=1000, busy=20, max_awake=24, visit_s=120, woken=40, visited=30, backlog=48_000, idle_s=20,
    deadline_s=600, noisy=False,
)  # fmt: skip
QUICK = Plan(
    databases=100, busy=4, max_awake=8, visit_s=15, woken=20, visited=10, backlog=16_000, idle_s=4,
    deadline_s=150, noisy=True,
)  # fmt: skip
