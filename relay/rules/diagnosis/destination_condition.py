"""Aggregates a destination's health over all live replicas, and describes it. Times use the database's clock."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

from relay.model.claim import LimitKind
from relay.model.destination import LearnedLimits
from relay.model.destination_state import BREAKER_STATUSES, NORMAL, BreakerStatus, DestinationState
from relay.text.counts import pluralize
from relay.text.times import format_duration

_LIMIT_MESSAGES: Mapping[LimitKind, str] = {
    "rate": "slowed by the rate limit",
    "payload": "slowed by payload_budget_bytes, a replica's memory limit for payloads",
    "total": "slowed by max_in_flight_total, the limit on concurrent requests",
    "connections": "slowed by connection_budget, a replica's limit on open connections",
    "resources": "slowed because a replica has run out of a system resource; see `resources_exhausted` in its log",
}
#: The status text for a due job in a sleeping database, to which no replica is connected.
WAITS_FOR_VISIT = "waits for the next periodic check or wake request"
# An overloaded receiver causes occasional circuit breaker or Retry-After waits. A wait shorter than this is reported as
# throttling rather than as stopped deliveries.
_BRIEF_WAIT_S = 5.0


@dataclass(frozen=True, slots=True)
class LastError:
    """A failed attempt. `trace_id` is None if it was not traced."""

    at: datetime
    error_class: str
    detail: str
    trace_id: str | None
    job_id: int | None = None


@dataclass(frozen=True, slots=True)
class Condition:
    """A destination's health, aggregated over the replicas that send to it.

    - `breaker`: the worst circuit breaker state on any replica.
    - `affected`: the number of replicas in that state, or 0 if all breakers are closed.
    - `wait_s`: the seconds until the first affected replica sends its next request.
    - `error`: the newest error of the last 10 minutes.
    - `limit`: the limit that makes due jobs wait, if any.
    - `asleep`: no replica is connected, but a replica that serves the destination checks the database periodically.
    - `sifts`: first attempts are still sent although the breaker is open.
    - `learned`: the sum of the replicas' adaptive limits for an overloaded receiver.
    - `excused`: on the affected replicas, only poison jobs (jobs that always fail) have failed since the last delivery.
    """

    replicas: int = 0
    breaker: BreakerStatus = "closed"
    affected: int = 0
    wait_s: float = 0.0
    error: LastError | None = None
    limit: LimitKind | None = None
    asleep: bool = False
    sifts: bool = False
    learned: LearnedLimits | None = None
    excused: bool = False


def summarize(replicas: int, published: Sequence[Mapping[str, Any]], now_epoch_s: float) -> Condition:
    """Aggregates the states that replicas have published for a destination in outbox.replica.

    `replicas` can exceed the number of states, because a replica publishes no state for a healthy destination.
    """
    states = [DestinationState.from_json(stored) for stored in published]
    worst = max((state.breaker for state in states), key=BREAKER_STATUSES.index, default=NORMAL.breaker)
    affected = [state for state in states if state.breaker == worst != "closed"]
    newest = max((state.error for state in states if state.error), key=lambda error: error.at_epoch_s, default=None)
    limits = [state.learned for state in states if state.learned]
    learned = LearnedLimits(sum(limit.at_once for limit in limits), round(sum(limit.per_s for limit in limits), 1))
    return Condition(
        replicas,
        worst,
        len(affected),
        max(0.0, min((state.until or now_epoch_s for state in affected), default=now_epoch_s) - now_epoch_s),
        None if newest is None else LastError(datetime.fromtimestamp(newest.at_epoch_s, UTC), *newest[1:]),
        next(filter(None, [*(state.short_of for state in states), *(state.limit for state in states)]), None),
        sifts=any(state.sifts for state in affected),
        learned=learned if limits else None,
        excused=bool(affected) and all(state.excused for state in affected),
    )


def format_learned_limit(learned: LearnedLimits) -> str:
    """Formats adaptive limits, for example as `at most 8 requests at a time and 80 per second`."""
    rate = f"{learned.per_s:,.0f}" if learned.per_s >= 10 else f"{learned.per_s:.2g}"
    return f"at most {pluralize(learned.at_once, 'request')} at a time and {rate} per second"


def describe_blocker(condition: Condition | None) -> str | None:
    """Describes what blocks or limits deliveries to a destination, or returns None if nothing does.

    `condition` is None if no replica is connected to the database or checks it periodically. A sleeping database does
    not count as blocked, because it wakes automatically.
    """
    if condition is None:
        return "no replica is connected"
    if condition.replicas == 0 and not condition.asleep:
        return "no connected replica has this destination configured"
    is_stopped = condition.affected >= condition.replicas and condition.wait_s >= _BRIEF_WAIT_S
    if condition.learned and not (condition.limit or condition.sifts or is_stopped):
        return f"slowed because the receiver is at capacity: {format_learned_limit(condition.learned)}"
    return _describe_wait(condition)


def _describe_wait(condition: Condition) -> str | None:
    where = f" on {condition.affected} of {condition.replicas} replicas" if condition.replicas > 1 else ""
    error = f" ({condition.error.detail})" if condition.error else ""
    limited = _LIMIT_MESSAGES[condition.limit] if condition.limit else None
    if condition.sifts:
        return f"requests are failing{where}{error}; new jobs are still tried, but retries are backing off"
    match condition.breaker:
        case "open":
            return f"requests are failing{where}{error}; backing off, next try {_format_wait(condition.wait_s)}"
        case "held":
            return f"waiting{where} because the receiver sent Retry-After; next try {_format_wait(condition.wait_s)}"
        case "half_open":
            is_limited = condition.limit in {"connections", "resources"}
            recovery = limited if is_limited else "normal sending resumes once a request succeeds"
            return f"recent requests failed{where}{error}; {recovery}"
    return limited


def _format_wait(wait_s: float) -> str:
    # Replicas publish their state every 5 s, so the wait may be over.
    return f"in {format_duration(wait_s)}" if wait_s else "due now"
