"""What the live replicas know of a destination, as one value and as one sentence. All times are the database's."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

from relay.model.claim import LimitKind
from relay.model.destination import Learned
from relay.model.destination_state import BREAKER_STATUSES, NORMAL, BreakerStatus, DestinationState
from relay.text.counts import pluralize
from relay.text.times import format_duration

_LIMITS: Mapping[LimitKind, str] = {
    "rate": "due jobs are waiting for the rate limit",
    "payload": "a replica has reached payload_budget_bytes",
    "total": "concurrency has reached max_in_flight_total",
    "connections": "a replica has reached its connection_budget",
    "resources": "a replica has run out of a system resource; see `resources_exhausted` in its log",
}
#: What a due job does in a database that sleeps.
WAITS_FOR_VISIT = "waits for the next visit or wake request"
# A full receiver opens a breaker or asks for a wait now and then. Such waits are shorter than this.
_BRIEF_S = 5.0


@dataclass(frozen=True, slots=True)
class LastError:
    """A failed attempt. `trace_id` is None if it was not traced, `job_id` if a replica before 1.9 reports it."""

    at: datetime
    error_class: str
    detail: str
    trace_id: str | None
    job_id: int | None = None


@dataclass(frozen=True, slots=True)
class Condition:
    """What the `replicas` that send to a destination know of it.

    `breaker` is the worst state of their circuit breakers, and `affected` replicas have it. The first of these sends
    its next request in `wait_s`. `error` is their newest of the last 10 minutes.
    Due jobs wait for the `limit`, if there is one. If it is `asleep`, no replica is
    connected, but one that has the destination visits the database. If it `sifts`, jobs that were not tried yet are
    still sent. `learned` is the sum of the limits that the replicas have learned from a full receiver. It is
    `excused` if only bad jobs have failed at the affected replicas since the last delivery.
    """

    replicas: int = 0
    breaker: BreakerStatus = "closed"
    affected: int = 0
    wait_s: float = 0.0
    error: LastError | None = None
    limit: LimitKind | None = None
    asleep: bool = False
    sifts: bool = False
    learned: Learned | None = None
    excused: bool = False


def summarize(replicas: int, published: Sequence[Mapping[str, Any]], now_epoch_s: float) -> Condition:
    """Returns the condition from what `replicas` publish in outbox.replica; those without a problem have no state."""
    states = [DestinationState.from_json(each) for each in published]
    worst = max((state.breaker for state in states), key=BREAKER_STATUSES.index, default=NORMAL.breaker)
    affected = [state for state in states if state.breaker == worst != "closed"]
    newest = max((state.error for state in states if state.error), key=lambda error: error.at_epoch_s, default=None)
    limits = [state.learned for state in states if state.learned]
    learned = Learned(sum(each.at_once for each in limits), round(sum(each.per_s for each in limits), 1))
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


def format_learned_limit(learned: Learned) -> str:
    """Returns a learned limit as `at most 8 requests at a time and 80 per second`."""
    rate = f"{learned.per_s:,.0f}" if learned.per_s >= 10 else f"{learned.per_s:.2g}"
    return f"at most {pluralize(learned.at_once, 'request')} at a time and {rate} per second"


def describe_blocker(condition: Condition | None) -> str | None:
    """Says what keeps replicas from sending to a destination; None if nothing does.

    The condition is None if no replica is connected or visits. Sleep is no obstacle, since it ends by itself.
    """
    if condition is None:
        return "no replica is connected"
    if condition.replicas == 0 and not condition.asleep:
        return "no connected replica has this destination configured"
    is_stopped = condition.affected >= condition.replicas and condition.wait_s >= _BRIEF_S
    if condition.learned and not (condition.limit or condition.sifts or is_stopped):
        return f"limited: the receiver is at capacity, so it is sent {format_learned_limit(condition.learned)}"
    return _wait(condition)


def _wait(condition: Condition) -> str | None:
    where = f" on {condition.affected} of {condition.replicas} replicas" if condition.replicas > 1 else ""
    error = f" ({condition.error.detail})" if condition.error else ""
    limited = f"limited: {_LIMITS[condition.limit]}" if condition.limit else None
    if condition.sifts:
        return f"circuit open{where}{error}; untried jobs are still sent, and retries wait for a probe"
    match condition.breaker:
        case "open":
            return f"circuit open{where}{error}; next probe {_when(condition.wait_s)}"
        case "held":
            return f"on hold{where}: the receiver sent Retry-After; next request {_when(condition.wait_s)}"
        case "half_open":
            probe = (
                limited
                if condition.limit in {"connections", "resources"}
                else ("the circuit closes if the next probe succeeds")
            )
            return f"circuit half-open{where}{error}; {probe}"
    return limited


def _when(wait_s: float) -> str:
    # Replicas publish their state every 5 s, so the wait may be over.
    return f"in {format_duration(wait_s)}" if wait_s else "due now"
