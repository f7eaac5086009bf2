"""The phases of the soak test's simulated day, and the symptoms that are required or allowed in each phase.

A *symptom*, called a sign in the code, is a finding (`jobs_failing billing`), a firing alert (`RelayBreakerOpen
billing`), or one of the monitoring errors below. A symptom that `PHASES` does not allow at that time fails the run.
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
    """One phase. It lasts for `seconds` or until `act`, the name of a `PhaseActions` method, returns, if that is later.

    `must` maps each required symptom to the second from which it must be present until the phase ends. It may appear
    earlier. `lingers` maps a symptom to the seconds for which it may outlast the phase. `load` is the application's
    transactions per second. `waiting` lists the receivers, or receiver and topic pairs, whose jobs may be late.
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


# An alert must fire after its threshold plus its `for` duration, plus 90 s for sampling, scraping and rule evaluation.
_BAD_RELEASE = {"jobs_failing billing": 90, "dead_letters billing": 20, "RelayDeadLettersGrowing billing": 90}
_OUTAGE = {
    "destination_failing billing": 30,
    "RelayDestinationFailing billing": 300 + 90,
    "RelayBreakerOpen billing": 300 + 90,
    "RelayBacklogOld billing": 300 + 300 + 90,
}
# Each replica's circuit breaker stays open until that replica sends a probe, up to 75 s after the repair.
_LAST_BREAKER = {"destination_failing billing": 75 + 15}
# A burst opens connections for all slots concurrently, so some handshakes time out if the receiver is short of CPU.
_BURST = ("jobs_overdue search", "jobs_failing search", "destination_failing search")

# The rollout comes early, so that the replicas checked for resource growth run through all the remaining phases.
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
        "bad_release", 105, 480, "billing returns 500 for one topic; three of its jobs have one attempt", "release_bug",
        must=_BAD_RELEASE, waiting=[f"{BILLING} {BAD_TOPIC}"],
    ),
    Phase(
        "repair", 20, 120, "billing is rolled back; an operator redrives", "roll_back",
        may=[*_BAD_RELEASE, "jobs_overdue billing"], waiting=[f"{BILLING} {BAD_TOPIC}"],
    ),
    Phase(
        "outage", 75, 780, "billing's gunicorn is down, so nginx returns 502", "stop_billing",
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
    """Returns the phases with `seconds` set for the short or the long test."""
    return [replace(each, seconds=length(each.short_s, each.long_s)) for each in PHASES]


@dataclass(frozen=True)
class PhaseRun:
    """The start and end of a phase, as Unix timestamps."""

    phase: Phase
    began_s: float
    ended_s: float
