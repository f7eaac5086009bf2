"""The day: its phases, what happens in each, and the signs that the relay must and may show meanwhile.

A *sign* is a finding (`jobs_failing billing`), a firing alert (`RelayBreakerOpen billing`), or one of the observations
below. A sign that the table does not have for its time fails the run.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace

from tests.support.scenario import Length

STATUS_UNAVAILABLE, TARGET_DOWN, COMMIT_FAILED = "status unread", "target down", "commit failed"
#: `billing` and `search` are destinations, and the others are tenants with one endpoint each.
BILLING, SEARCH, TENANTS = "billing", "search", ("acme", "globex", "initech", "umbrella")
BAD_TOPIC = "invoice.sent"
USUAL, PEAK_LOAD = 6, 30


@dataclass(frozen=True)
class Phase:
    """`act` names a method of `Acts`. The phase lasts for `seconds`, or until that has returned.

    `must` has the second from which a sign has to show until the phase ends; it may show before that. `lingers` has
    the seconds for which such a sign may outlast the phase. `load` is the application's transactions in a second.
    `waiting` has the receivers, or a receiver's topic, whose jobs may be late.
    """

    name: str
    short_s: float
    long_s: float
    happens: str
    act: str | None = None
    load: int = USUAL
    must: Mapping[str, float] = field(default_factory=dict)
    may: Collection[str] = ()
    lingers: Mapping[str, float] = field(default_factory=dict)
    waiting: Collection[str] = ()
    seconds: float = 0.0


# An alert is due after its threshold and its `for`, and 90 s for a sample, a scrape and an evaluation.
_BAD_RELEASE = {"jobs_failing billing": 90, "dead_letters billing": 20, "RelayDeadLettersGrowing billing": 90}
_OUTAGE = {
    "destination_failing billing": 30,
    "RelayDestinationFailing billing": 300 + 90,
    "RelayBreakerOpen billing": 300 + 90,
    "RelayBacklogOld billing": 300 + 300 + 90,
}
# Each replica's circuit breaker stays open until its own probe, which may come 75 s after the repair.
_LAST_BREAKER = {"destination_failing billing": 75 + 15}
# A burst starts with all slots, and a receiver that is short of CPU time lets some of those handshakes time out.
_BURST = ("jobs_overdue search", "jobs_failing search", "destination_failing search")

# The rollout comes early, so that the replicas whose growth is judged have lived through the rest of the day.
PHASES = (
    Phase("night", 30, 360, "a transaction a second", load=1),
    Phase(
        "rollout", 30, 180, "the next version migrates, and replaces one replica after the other", "roll_out",
        may=[TARGET_DOWN],
    ),
    Phase("peak", 40, 480, "five times the usual load", load=PEAK_LOAD),
    Phase(
        "import", 40, 360, "one transaction inserts a job for each product, for search", "import_products",
        may=_BURST, waiting=[SEARCH],
    ),
    Phase(
        "bad_release", 105, 480, "billing answers 500 to one topic; three of its jobs have one attempt", "release_bug",
        must=_BAD_RELEASE, waiting=[f"{BILLING} {BAD_TOPIC}"],
    ),
    Phase(
        "repair", 20, 120, "billing is rolled back; an operator redrives", "roll_back",
        may=[*_BAD_RELEASE, "jobs_overdue billing"], waiting=[f"{BILLING} {BAD_TOPIC}"],
    ),
    Phase(
        "outage", 75, 780, "billing's gunicorn is down, so nginx answers 502", "stop_billing",
        must=_OUTAGE, lingers=_LAST_BREAKER, waiting=[BILLING],
    ),
    Phase(
        "backlog", 25, 240, "billing is back, and no operator acts", "start_billing",
        may=[*_OUTAGE, "jobs_failing billing", "jobs_overdue billing"], waiting=[BILLING],
    ),
    Phase("dump", 25, 240, "pg_dump holds its snapshot", "dump"),
    Phase(
        "switchover", 30, 180, "primary and standby change their roles, and PgBouncer follows", "switch_over",
        may=[STATUS_UNAVAILABLE, COMMIT_FAILED, "replica_failing replicas"],
    ),
    Phase("evening", 30, 1980, "the usual load, under which nothing may grow"),
)  # fmt: skip


def plan_phases(length: Length) -> list[Phase]:
    """Returns the phases with their `seconds`."""
    return [replace(each, seconds=length(each.short_s, each.long_s)) for each in PHASES]


@dataclass(frozen=True)
class PhaseRun:
    """When a phase took place, in seconds since 1970."""

    phase: Phase
    began_s: float
    ended_s: float
