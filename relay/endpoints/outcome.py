"""What differs when an attempt goes to an endpoint, whose owner is not watching and must learn nothing of the network.

| the attempt                                 | the job                          | the endpoint                        |
|---------------------------------------------|----------------------------------|-------------------------------------|
| delivers                                    | is done                          | is healthy                          |
| gets a 4xx about this job, such as 400, 422 | is charged the attempt           | answers, but has had no delivery    |
| gets 410                                    | waits, and is not charged        | is disabled                         |
| fails in any other way                      | is charged, unless it is a probe | has failed once more                |

endpoint_outcomes.sql counts the failures in the endpoint's row, so they outlast the cache of a replica.
"""

from collections.abc import Iterable
from dataclasses import replace
from typing import NamedTuple

from relay.engine.flow.breaker import FAILURES_TO_OPEN
from relay.model.delivery import Answer, AttemptResult, ErrorClass, Fault, Health, Result, Settlement
from relay.model.destination import Destination, Learned

# An abandoned or misconfigured endpoint answers every job with one of these, and a working one may answer some so.
_UNUSABLE = frozenset({*range(300, 400), 401, 403, 404, 405})
# The job that got a 410 must be due when a person has enabled the endpoint. It still waits a little, because the
# endpoint is not disabled while an application has locked its row.
_GONE_DELAY_S = 5.0


class EndpointOutcome(NamedTuple):
    """What the attempts of one settle say about an endpoint.

    `failures` came after the last answer, and `error` is that of the last attempt; None if it delivered. The endpoint
    has asked for a pause of `wait_s`, if any, and the job of the last attempt is due again in `retry_s`. `erred` and
    `learned` are those of the last attempt's `Health`.
    """

    name: str
    version: int
    delivered: bool = False
    answered: bool = False
    gone: bool = False
    failures: int = 0
    error: str | None = None
    wait_s: float | None = None
    retry_s: float = 0.0
    erred: bool = False
    learned: Learned | None = None


def concealed(result: Result) -> Result:
    """Returns the result without the address to which a refused name has resolved."""
    if isinstance(result, Fault) and result.error_class is ErrorClass.EGRESS:
        return Fault(ErrorClass.EGRESS, "the host is at an address to which webhooks may not be sent")
    return result


def judged(attempt: AttemptResult, result: Result, destination: Destination) -> AttemptResult:
    """Applies the rules for endpoints, listed in the module's docstring, to an attempt's result and returns it."""
    settlement, signal = attempt.settlement, attempt.signal
    if signal == "neutral" or (tenancy := destination.tenancy) is None:
        return attempt
    if signal == "success" and isinstance(result, Answer) and result.status in _UNUSABLE:
        signal = "error"
    asked_s = None if settlement.pauses else attempt.retry_after_s
    wait_s = min(asked_s, destination.retry.retry_after_cap_s) if asked_s else None
    answered = signal == "success"
    health = Health(
        tenancy.version,
        answered=answered,
        gone=settlement.pauses,
        wait_s=wait_s,
        erred=signal == "error",
        reopens=answered and tenancy.probing,
    )
    if health.gone:
        settlement = replace(settlement, delay_s=min(settlement.delay_s, _GONE_DELAY_S))
    if tenancy.probing and not (health.answered or settlement.job.extra):
        settlement = replace(settlement, status="pending", delay_s=0.0, charged=False, holds_lane=False)
    return AttemptResult(replace(settlement, pauses=False, health=health), signal, attempt.retry_after_s)


def outcomes(settlements: Iterable[Settlement]) -> list[EndpointOutcome]:
    """Adds up the attempts of each version of an endpoint, in the order in which they ended."""
    found: dict[tuple[str, int], EndpointOutcome] = {}
    for each in settlements:
        if (health := each.health) is None:
            continue
        key = each.job.destination, health.version
        before = found.get(key) or EndpointOutcome(*key)
        found[key] = EndpointOutcome(
            *key,
            delivered=before.delivered or each.status == "done",
            answered=before.answered or health.answered,
            gone=before.gone or health.gone,
            failures=0 if health.answered else max(before.failures + 1, FAILURES_TO_OPEN * health.opens),
            error=each.failure.detail if each.failure else None,
            wait_s=max(before.wait_s or 0.0, health.wait_s or 0.0) or None,
            retry_s=each.delay_s,
            erred=health.erred,
            learned=health.learned,
        )
    return list(found.values())
