"""The events of the 48-hour soak test. It starts in the morning, and times are seconds since the start.

Most kinds of failure occur once in the first hours, so that a short run covers them.
"""

import random
from typing import NamedTuple

from tests.support.failure_scenarios import FailureScenario, Insert, Reply, burst, random_inserts, steady

MINUTE, HOUR, DAY = 60, 3_600, 86_400
SHORT_S, LONG_S = 5 * HOUR, 48 * HOUR
SPEED = 40

#: These receivers are endpoints, and the others are destinations.
TENANTS = ("acme", "globex", "initech")
BRIEF_OUTAGE, NIGHT_OUTAGE, LONG_OUTAGE = (2.5 * HOUR, 3 * HOUR), (14 * HOUR, 22 * HOUR), (5 * HOUR, 46 * HOUR)
IMPORT_AT_S, IMPORTED_JOBS = 1 * HOUR, 1_200
PAUSE_S = 1 * HOUR
#: For how long a job that always fails is retried, as the manual says.
RETRY_LIFETIME_S = (31.5 * HOUR, 40 * HOUR)
#: The entity of `ledger` that a bad job blocks.
BLOCKED_ENTITY = 0


class Step(NamedTuple):
    """An operator action: a `relay` command, or a rollout if `command` is empty."""

    name: str
    at_s: float
    command: str = ""


STEPS = (
    Step("pause", 1.5 * HOUR, f"pause archive --for {PAUSE_S}s --why maintenance"),
    Step("rollout", 3.5 * HOUR),
    Step("rollout in the outage", 18 * HOUR),
    Step("discard", 44 * HOUR, "dead discard --destination ledger --yes"),
    Step("redrive legacy", 46.5 * HOUR, "dead redrive --destination legacy --yes"),
    Step("redrive locked", 46.5 * HOUR, "dead redrive --destination locked --yes"),
)


def build_scenarios(seed: int) -> dict[str, FailureScenario]:
    """Returns the traffic and failures of each receiver.

    `gateway` requires an OAuth token, `reports` gets its jobs from timers, and `search` starts with a bulk import.
    """
    rng = random.Random(seed)

    def hourly(jobs: int, entities: int = 0) -> list[Insert]:
        return steady(HOUR / jobs, LONG_S, entities=entities)

    imported = [Insert(IMPORT_AT_S, entity=number) for number in range(IMPORTED_JOBS)]
    two_bad = burst(20 * MINUTE, is_bad=True) + burst(125 * MINUTE, is_bad=True)
    return {
        "quiet": FailureScenario(hourly(4) + two_bad, bad=Reply(422)),
        "ledger": FailureScenario(
            [*hourly(4, 8), Insert(50 * MINUTE, is_bad=True, entity=BLOCKED_ENTITY)], bad=Reply(500)
        ),
        "flaky": FailureScenario(random_inserts(3 * MINUTE, LONG_S, rng), flaky=0.05),
        "billing": FailureScenario(hourly(12, 20), Reply(503), (BRIEF_OUTAGE, NIGHT_OUTAGE)),
        "legacy": FailureScenario(hourly(2), Reply(503), (LONG_OUTAGE,)),
        "locked": FailureScenario(hourly(2), Reply(401), (LONG_OUTAGE,)),
        "search": FailureScenario(imported + hourly(6, 50), quota=30, tells_wait=True),
        "archive": FailureScenario(hourly(6, 3)),
        "gateway": FailureScenario(random_inserts(10 * MINUTE, LONG_S, rng)),
        "reports": FailureScenario(burst(4 * HOUR, 20) + burst(4 * HOUR + DAY, 20)),
        "acme": FailureScenario(hourly(4, 3)),
        "globex": FailureScenario(hourly(4, 3), flaky=0.05),
        "initech": FailureScenario(hourly(4, 3), Reply(502), (NIGHT_OUTAGE,)),
    }


def format_time(at_s: float) -> str:
    """Returns a time as hours and minutes since the start."""
    return f"{int(at_s // HOUR):02}:{int(at_s % HOUR // MINUTE):02}"
