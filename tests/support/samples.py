"""Sample values of the relay's types, for tests that depend on only a few of their fields."""

from relay.endpoints.counts import EndpointCounts
from relay.model.delivery import Job
from relay.model.multidb import SleepState

TRACESTATE = "congo=t61rcWkgMzE"


def traced_job(number: int, traceparent: str | None) -> Job:
    """Returns a claimed job with this trace context."""
    return Job(
        number,
        "shop",
        "t",
        None,
        "key",
        "application/json",
        b"{}",
        {},
        1,
        1,
        traceparent=traceparent,
        tracestate=TRACESTATE,
    )


JOB = Job(
    id=7,
    destination="shop",
    topic="order.paid",
    entity_key="order-42",
    idempotency_key="k",
    content_type="application/json",
    body=b"{}",
    headers={},
    attempts=1,
    claims=1,
)
NO_ENDPOINTS = EndpointCounts(
    total=0, failing=0, paused=0, disabled=0, more=False, failing_tenants=0, newly_failing_tenants=0,
    pending=0, blocked=0, waiting_more=False, dead=0, dead_more=False,
)  # fmt: skip
ASLEEP, AWAKE = (
    SleepState(asleep=True, seen_age_s=120, next_visit_s=180),
    SleepState(asleep=False, seen_age_s=0, next_visit_s=9),
)
