"""Decides what an attempt says about its destination. `relay.model.signal` has the table."""

from relay.model.delivery import Answer, AttemptResult, ErrorClass, Result, Settlement
from relay.model.signal import Signal
from relay.rules.outcomes.classify import is_rate_limited, requested_wait_s

# A gateway answers with these in place of the receiver. 520 to 526 and 530 are Cloudflare's forms of 502 and 504.
_OF_GATEWAYS = frozenset({502, 504, *range(520, 527), 530})
_OF_FAULTS: dict[ErrorClass, Signal] = {
    ErrorClass.DEADLINE: "timeout",
    ErrorClass.TOKEN: "outage",
    ErrorClass.INTERNAL: "neutral",
    ErrorClass.LEASE_EXPIRED: "neutral",
    ErrorClass.PATH: "neutral",
    ErrorClass.BODY: "neutral",
}
# After a 410 a short hold is enough: the settle pauses the destination, and claims then find none of its jobs.
_GONE_HOLD_S = 1.0


def ended(
    settlement: Settlement, result: Result, permanent_statuses: frozenset[int], now_epoch_s: float
) -> AttemptResult:
    """Adds to a settlement what flow control has to learn from the attempt."""
    if settlement.status == "done":
        return AttemptResult(settlement, "success")
    if settlement.pauses:
        return AttemptResult(settlement, "failure", _GONE_HOLD_S)
    if isinstance(result, Answer) and result.status == 403 and result.status in permanent_statuses:
        return AttemptResult(settlement, "success")
    return AttemptResult(settlement, signal(result), requested_wait_s(result, now_epoch_s))


def signal(result: Result) -> Signal:
    """Returns what a result says about the health of its destination."""
    if not isinstance(result, Answer):
        return _OF_FAULTS.get(result.error_class, "failure")
    if is_rate_limited(result):
        return "refusal"
    if result.status == 503:
        return "unavailable"
    if result.status in _OF_GATEWAYS:
        return "failure"
    return "success" if 200 <= result.status <= 499 else "error"
