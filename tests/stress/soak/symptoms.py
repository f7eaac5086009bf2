"""Checks that each finding and alert appeared when it was expected, and at no other time. Performs no I/O."""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from tests.stress.soak.phases import PhaseRun

# How long a symptom may outlast the phase that allows it. A finding gets one poll. An alert gets the time for a metric
# to reach it, plus the range of its query in `_RANGES_S`.
_OUTLASTS_S, _ALERT_OUTLASTS_S = 10.0, 60.0
_RANGES_S = {"RelayDeadLettersGrowing": 900.0}
# A symptom is only required if the phase leaves at least this much time to observe it.
_POLL_S = 10.0


@dataclass(frozen=True)
class Observation:
    """The symptoms that were present at one time."""

    at_s: float
    signs: frozenset[str]


def is_alert(sign: str) -> bool:
    """Whether the symptom is a Prometheus alert."""
    return sign.startswith("Relay")


def required_symptoms(period: PhaseRun, *, alerts: bool) -> dict[str, float]:
    """Maps each required symptom to the time from which it must be present, if the phase lasted that long."""
    from_s = {sign: period.began_s + after_s for sign, after_s in period.phase.must.items()}
    return {
        sign: at_s
        for sign, at_s in from_s.items()
        if at_s + _POLL_S <= period.ended_s and (alerts or not is_alert(sign))
    }


def check(periods: Sequence[PhaseRun], observations: Sequence[Observation], *, alerts: bool) -> list[str]:
    """Returns a message for each symptom that was missing or unexpected in a phase."""
    return [
        message
        for period in periods
        for message in (*_missing(period, observations, alerts=alerts), *_unexpected(period, periods, observations))
    ]


def _missing(period: PhaseRun, observations: Sequence[Observation], *, alerts: bool) -> Iterator[str]:
    for sign, from_s in required_symptoms(period, alerts=alerts).items():
        due = [each for each in observations if from_s <= each.at_s < period.ended_s]
        without = [each for each in due if sign not in each.signs]
        if without or not due:
            since = f"from second {from_s - period.began_s:.0f} on"
            yield f"{period.phase.name}: {sign} must show {since}, and {len(without)} of {len(due)} looks lacked it"


def _unexpected(period: PhaseRun, periods: Sequence[PhaseRun], observations: Sequence[Observation]) -> Iterator[str]:
    own = (each for each in observations if period.began_s <= each.at_s < period.ended_s)
    found = Counter(sign for each in own for sign in each.signs if not _is_allowed(sign, each.at_s, periods))
    for sign, times in sorted(found.items()):
        yield f"{period.phase.name}: {sign} has no place here, and showed at {times} looks"


def _is_allowed(sign: str, at_s: float, periods: Sequence[PhaseRun]) -> bool:
    outlasts_s = _ALERT_OUTLASTS_S + _RANGES_S.get(sign.split(maxsplit=1)[0], 0.0) if is_alert(sign) else _OUTLASTS_S
    return any(
        each.began_s <= at_s < each.ended_s + each.phase.lingers.get(sign, outlasts_s)
        for each in periods
        if sign in each.phase.must or sign in each.phase.may
    )
