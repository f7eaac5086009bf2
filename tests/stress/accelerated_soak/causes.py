"""The scripted events that should raise alerts, and the matching of alerts to these causes. No I/O."""

import math
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from tests.stress.accelerated_soak import script
from tests.stress.accelerated_soak.alerts import Alert
from tests.stress.accelerated_soak.script import HOUR, LONG_S, MINUTE

FAILING, OLD, LATE = "RelayDestinationFailing", "RelayBacklogOld", "RelayBacklogLate"
BREAKER, BLOCKED, DEAD = "RelayBreakerOpen", "RelayLanesBlocked", "RelayDeadLettersGrowing"
PAUSED, TOPIC = "RelayDestinationPaused", "RelayTopicFailing"
#: For how long a command may have had its effect when its process ends.
COMMAND_S = 10 * MINUTE
#: For how long an alarm may outlast its cause: a probe, the backlog, a sample and a scrape, on a busy machine.
ALERT_LINGER_S = 15 * MINUTE
# The time range over which the alert rules look for a counter increase.
_RANGE_S = 15 * MINUTE
# A shorter stall cannot trigger destination alerts, which must be pending for five minutes.
_LONG_STALL_S = 2.5 * MINUTE


@dataclass(frozen=True)
class Cause:
    """An event that explains alerts.

    `must` maps each required alert to the minutes after which it must fire continuously; alerts in `may` are optional.
    """

    text: str
    destination: str
    from_s: float
    until_s: float
    must: Mapping[str, float] = field(default_factory=dict)
    may: Collection[str] = ()
    excuses_all: bool = False

    def allows(self, name: str, destination: str, at_s: float) -> bool:
        is_own = destination == self.destination and (name in self.must or name in self.may)
        return (is_own or self.excuses_all) and self.covers(at_s)

    def covers(self, at_s: float) -> bool:
        return self.from_s <= at_s <= self.until_s + ALERT_LINGER_S


def scripted_causes(ended_s: Mapping[str, float], imported_s: float) -> list[Cause]:
    """Returns the scripted causes, given the end time of each operator step and the time the import finished."""
    began_s = {each.name: each.at_s for each in script.STEPS}

    def ended(step: str) -> float:
        return ended_s.get(step, LONG_S)

    paused_s = ended("pause") - COMMAND_S
    # The finding of an outage may name the topics that have failed so far.
    waits = (OLD, LATE, BREAKER, BLOCKED, TOPIC)
    quiet, ledger = (
        [job.at_s for job in script.build_scenarios(0)[name].inserts if job.is_bad] for name in ("quiet", "ledger")
    )
    return [
        Cause("503 for half an hour", "billing", *script.BRIEF_OUTAGE, {FAILING: 20}, waits),
        Cause("503 overnight", "billing", *script.NIGHT_OUTAGE, {FAILING: 20}, waits),
        Cause("503 for 41 hours", "legacy", *script.LONG_OUTAGE, {FAILING: 45}, waits),
        Cause("401 for 41 hours", "locked", *script.LONG_OUTAGE, {FAILING: 45}, [LATE, TOPIC]),
        Cause("an import at priority 3", "search", script.IMPORT_AT_S, imported_s - 2 * MINUTE, {LATE: 35}),
        Cause("a pause of an hour", "archive", paused_s, paused_s + script.PAUSE_S, {PAUSED: 20}),
        Cause("two jobs get 422", "quiet", quiet[0], quiet[-1] + script.RETRY_LIFETIME_S[0], {LATE: 35}),
        Cause("two jobs get 422", "quiet", quiet[0], quiet[-1] + script.RETRY_LIFETIME_S[1], may=[LATE]),
        Cause("a job gets 500, and blocks its entity", "ledger", ledger[0], ended("discard"), may=[LATE, BLOCKED]),
        Cause("a job gets 500, and blocks its entity", "ledger", 43 * HOUR, began_s["discard"], {BLOCKED: 0}),
        # A poison job looks like an outage until the next job succeeds.
        *(Cause("a bad job, and no other yet", "quiet", at_s, at_s + 10 * MINUTE, may=[FAILING]) for at_s in quiet),
        Cause("a bad job, and no other yet", "ledger", ledger[0], ledger[0] + 10 * MINUTE, may=[FAILING, BREAKER]),
    ]


def dead_letter_cause(destination: str, at_s: float) -> Cause:
    return Cause("a job has used its attempts", destination, at_s - MINUTE, at_s + 10 * MINUTE, {DEAD: 8})


def stall_cause(from_s: float, until_s: float) -> Cause:
    """Returns the cause for a machine stall. A short stall explains only replica alerts; a long one explains all."""
    of_replicas, is_long = ["RelayLeasesLost", "RelayNoProgress"], until_s - from_s >= _LONG_STALL_S
    return Cause("the machine stalled", "", from_s, until_s + _RANGE_S, may=of_replicas, excuses_all=is_long)


def is_exempt(at_s: float, causes: Sequence[Cause]) -> bool:
    return any(each.excuses_all and each.covers(at_s) for each in causes)


def evaluation_times(from_s: float, until_s: float) -> range:
    """Returns the times in a period at which the rules are evaluated."""
    return range(math.ceil(from_s / MINUTE) * MINUTE, int(until_s) + 1, MINUTE)


def find_cause(alert: Alert, causes: Sequence[Cause]) -> Cause | None:
    """Returns the cause at the start of the alert, or None if any minute of the alert has no cause."""
    found = [
        next((each for each in causes if each.allows(alert.name, alert.destination, at_s)), None)
        for at_s in evaluation_times(alert.from_s, alert.until_s)
    ]
    return found[0] if all(found) else None


def find_missing_alerts(alerts: Sequence[Alert], causes: Sequence[Cause], end_s: float) -> Iterator[str]:
    """Yields a message for each required alert that did not fire continuously before `end_s`."""
    for cause in causes:
        for name, after_min in cause.must.items():
            silent = set(evaluation_times(cause.from_s + after_min * MINUTE, min(cause.until_s, end_s) - MINUTE))
            for each in alerts:
                if (each.name, each.destination) == (name, cause.destination):
                    silent.difference_update(evaluation_times(each.from_s, each.until_s))
            if found := sorted(at_s for at_s in silent if not is_exempt(at_s, causes)):
                when = f"for {len(found)} minutes, first at {script.format_time(found[0])}"
                yield f"{name} of {cause.destination} is missing {when}: {cause.text}"
