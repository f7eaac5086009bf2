"""The sizes of a short and a full run of the sleep benchmark."""

from dataclasses import dataclass

MAX_CONNECTIONS = 200
#: The replicas' names, which are also the names of their database roles.
REPLICAS = ("one", "two")
POOL_SIZE = 2
SLEEP_AFTER_S = 2
#: Jobs per second for each busy database while latencies are measured.
BUSY_PER_S = 2
#: Jobs per database in the part `herd`, in which all databases get jobs simultaneously.
HERD = 10


@dataclass(frozen=True)
class Plan:
    """The sizes of a run. `woken` databases get a job and a wake request, and `visited` databases get only a job.

    The busy databases share `backlog` jobs. A job that has not arrived after `deadline_s` counts as lost. A run that
    expects a `noisy` machine disables fsync.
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
        """The names of all databases, starting with the busy ones."""
        return [f"db{number}" for number in range(self.databases)]


LONG = Plan(
    databases=1000, busy=20, max_awake=24, visit_s=120, woken=40, visited=30, backlog=48_000, idle_s=20,
    deadline_s=600, noisy=False,
)  # fmt: skip
SHORT = Plan(
    databases=100, busy=4, max_awake=8, visit_s=15, woken=20, visited=10, backlog=16_000, idle_s=4,
    deadline_s=150, noisy=True,
)  # fmt: skip
