"""Makes one attempt: builds the request, sends it, and decides from the answer what becomes of the job."""

import logging
import random
import time
from collections.abc import Awaitable, Callable, Coroutine
from dataclasses import replace
from typing import TYPE_CHECKING

from relay.errors import ExpiredError
from relay.http.shortage import shortage
from relay.model.delivery import AttemptResult, ErrorClass, Fault, Job, Result, Settlement
from relay.model.destination import Destination
from relay.rules.classify import requested_wait_s
from relay.rules.decide import decide
from relay.rules.discard import expires_s
from relay.rules.endpoint_attempt import concealed, judged
from relay.rules.flow_control import Signal, signal
from relay.rules.request import headers
from relay.telemetry import event, shortages

if TYPE_CHECKING:
    from relay.telemetry.traces import Attempt, Traces  # imported where spans are made; see relay.telemetry.otlp

# After a 410 a short hold is enough: the settle pauses the destination, and claims then find none of its jobs.
_GONE_HOLD_S = 1.0

Send = Callable[[Destination, list[tuple[str, str]], bytes, float], Awaitable[Result]]


class Deliverer:
    """Makes attempts. Every failure is a returned value; only cancellation is raised.

    `epoch_s` returns the time in seconds since the epoch, for signatures and for dates in Retry-After. With `traces`,
    each attempt has a span, and the receiver gets its context instead of the producer's.
    """

    def __init__(
        self,
        send: Send,
        rng: random.Random,
        traces: "Traces | None" = None,
        *,
        epoch_s: Callable[[], float] = time.time,
    ) -> None:
        self._send = send
        self._epoch_s = epoch_s
        self._rng = rng
        self._traces = traces

    def deliver(self, job: Job, destination: Destination) -> Coroutine[None, None, AttemptResult]:
        """Sends `job` once, within the destination's deadline."""
        if self._traces is None:
            return self._attempt(job, destination, None)
        return self._attempt_in_span(job, destination, self._traces)

    async def _attempt_in_span(self, job: Job, destination: Destination, traces: "Traces") -> AttemptResult:
        with traces.attempt(job, destination) as attempt:
            return await self._attempt(job, destination, attempt)

    async def _attempt(self, job: Job, destination: Destination, attempt: "Attempt | None") -> AttemptResult:
        started_s = time.monotonic()
        now_epoch_s = self._epoch_s()
        try:
            span = (attempt.traceparent, attempt.tracestate) if attempt else ()
            sent = headers(job, destination, int(now_epoch_s), *span)
            result = await self._send(destination, sent, job.body, expires_s(job, destination))
        except ExpiredError:
            # The job waits again, and is discarded as every waiting job is.
            return _released(job, "neutral", attempt)
        except Exception as bug:  # noqa: BLE001 - a bug of the relay fails this attempt, not the replica
            if lack := shortage(bug):
                # Neither the job nor its destination is at fault.
                shortages.report(lack)
                return _released(job, "shortage", attempt)
            trace_id = attempt.trace_id if attempt else None
            event(
                logging.ERROR,
                "attempt_crashed",
                job=job.id,
                destination=destination.name,
                trace_id=trace_id,
                fault=bug,
            )
            result = Fault(ErrorClass.INTERNAL, f"{type(bug).__name__} in the relay; its log has the traceback")
        if destination.tenancy is not None:
            result = concealed(result)
        settlement = decide(
            job,
            result,
            destination,
            # A timeout is noticed a little late, which histograms would show as much longer than the deadline.
            duration_s=min(time.monotonic() - started_s, destination.deadline_s),
            rng=self._rng.random(),
            now_epoch_s=now_epoch_s,
        )
        ended = judged(_ended(settlement, result, now_epoch_s), result, destination)
        return ended if attempt is None else replace(ended, settlement=_traced(attempt, result, ended.settlement))


def _ended(settlement: Settlement, result: Result, now_epoch_s: float) -> AttemptResult:
    if settlement.status == "done":
        return AttemptResult(settlement, "success")
    if settlement.pauses:
        return AttemptResult(settlement, "failure", _GONE_HOLD_S)
    return AttemptResult(settlement, signal(result), requested_wait_s(result, now_epoch_s))


def _released(job: Job, outcome: Signal, attempt: "Attempt | None") -> AttemptResult:
    if attempt is not None:
        attempt.record_release()
    return AttemptResult(Settlement(job, "pending", charged=False), outcome)


def _traced(attempt: "Attempt", result: Result, settlement: Settlement) -> Settlement:
    """Records the outcome in the span, and the span's trace id in the failure."""
    attempt.record(result, settlement)
    if settlement.failure is None:
        return settlement
    return replace(settlement, failure=replace(settlement.failure, trace_id=attempt.trace_id))
