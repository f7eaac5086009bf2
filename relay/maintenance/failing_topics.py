"""Produces the gauge relay.topic.failing from the diagnosed problems (findings) that name a failing topic."""

import math
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence

from relay.maintenance.findings import SAMPLES_PER_READ
from relay.model.finding import Finding
from relay.operator.findings.destination_rules import MIN_FAILURES
from relay.telemetry.counters import Gauge


class TopicGauges:
    """Derives the failing-topic gauges from the diagnosis that `relay status` shows, so that alerts agree with it."""

    def __init__(self, read: Callable[[], Awaitable[Sequence[Finding] | None]]) -> None:
        self._read = read
        self._read_s = -math.inf
        #: The gauges to include in the next sample.
        self.gauges: list[Gauge] = []

    async def refresh(self, sample: Sequence[Gauge], *, every_s: float) -> None:
        """Rereads the findings periodically while `sample` shows failures. `every_s` is the sample interval."""
        if not _has_failures(sample):
            self.gauges, self._read_s = [], -math.inf
        elif time.monotonic() - self._read_s >= SAMPLES_PER_READ * every_s:
            self._read_s = time.monotonic()
            if (findings := await self._read()) is not None:
                self.gauges = [
                    Gauge("relay.topic.failing", finding.subject, topic, 1.0)
                    for finding in findings
                    for topic in finding.topics
                ]


def _has_failures(sample: Sequence[Gauge]) -> bool:
    """Whether any destination is failing or retrying, with enough jobs for the diagnosis to name a failing topic."""
    jobs = Counter[str]()
    for gauge in sample:
        if gauge.name in {"relay.backlog.retrying", "relay.backlog.due"}:
            jobs[gauge.destination] += int(gauge.value)
    failure_gauges = {"relay.backlog.retrying", "relay.destination.failing"}
    return any(gauge.name in failure_gauges and jobs[gauge.destination] >= MIN_FAILURES for gauge in sample)
