"""What differs when an attempt goes to an endpoint, whose owner is not watching and must learn nothing of the network.

| the attempt                                 | the job                          | the endpoint                        |
|---------------------------------------------|----------------------------------|-------------------------------------|
| delivers                                    | is done                          | is healthy                          |
| gets a 4xx about this job, such as 400, 422 | is charged the attempt           | answers, but has had no delivery    |
| gets 410                                    | waits, and is not charged        | is disabled                         |
| fails in any other way                      | is charged, unless it is a probe | has failed once more                |

`relay.engine.deliver.outcome` decides that, as for any attempt. endpoint_outcomes.sql counts the failures in the
endpoint's row, so they outlast the cache of a replica.
"""

from collections.abc import Iterable
from typing import NamedTuple

from relay.engine.flow.breaker import FAILURES_TO_OPEN
from relay.model.delivery import ErrorClass, RequestError, RequestResult, Settlement
from relay.model.destination import Learned


class EndpointOutcome(NamedTuple):
    """What the attempts of one settle say about an endpoint.

    `failures` came after the last answer, and `error` is that of the last attempt; None if it delivered. The endpoint
    has asked for a pause of `wait_s`, if any, and the job of the last attempt is due again in `retry_s`. `erred` and
    `learned` are those of the last attempt's `EndpointSignal`.
    """

    name: str
    version: int
    delivered: bool = False
    responded: bool = False
    gone: bool = False
    failures: int = 0
    error: str | None = None
    wait_s: float | None = None
    retry_s: float = 0.0
    job_failed: bool = False
    learned: Learned | None = None


def redact_address(result: RequestResult) -> RequestResult:
    """Returns the result without the address to which a refused name has resolved."""
    if isinstance(result, RequestError) and result.error_class is ErrorClass.EGRESS:
        return RequestError(ErrorClass.EGRESS, "the host is at an address to which webhooks may not be sent")
    return result


def aggregate_outcomes(settlements: Iterable[Settlement]) -> list[EndpointOutcome]:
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
            responded=before.responded or health.responded,
            gone=before.gone or health.gone,
            failures=0 if health.responded else max(before.failures + 1, FAILURES_TO_OPEN * health.opens_breaker),
            error=each.failure.detail if each.failure else None,
            wait_s=max(before.wait_s or 0.0, health.wait_s or 0.0) or None,
            retry_s=each.delay_s,
            job_failed=health.job_failed,
            learned=health.learned,
        )
    return list(found.values())
