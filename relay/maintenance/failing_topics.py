"""The gauge of the topics that findings name as failing."""

import math
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence

from relay.maintenance.findings import SAMPLES_PER_READ
from relay.model.finding import Finding
from relay.operator.findings.destination_rules import MIN_FAILURES
from relay.telemetry.counters import Gauge


class TopicGauges:
    """Applies the rules of the findings themselves, so that an alert and `relay status` cannot disagree."""

    def __init__(self, read: Callable[[], Awaitable[Sequence[Finding] | None]]) -> None:
        self._read = read
        self._read_s = -math.inf
        #: What the next sample has.
        self.gauges: list[Gauge] = []

    async def refresh(self, sample: Sequence[Gauge], *, every_s: float) -> None:
        """Reads the findings if that is due, and if the last `sample` shows failures. Samples come `every_s`."""
        if not _has_failures(sample):
            self.gauges, self._read_s = [], -math.inf
        elif time.monotonic() - self._read_s >= SAMPLES_PER_READ * every_s:
            self._read_s = time.monotonic()
            if (findings := await self._read()) is not None:
                self.gauges = [
                    Gauge("relay.topic.failing", each.subject, topic, 1.0) for each in findings for topic in each.topics
                ]


def _has_failures(sample: Sequence[Gauge]) -> bool:
    """Whether a destination fails, or has a retry among as many jobs as a finding needs to name their topics."""
    jobs = Counter[str]()
    for each in sample:
        if each.name in {"relay.backlog.retrying", "relay.backlog.due"}:
            jobs[each.destination] += int(each.value)
    signs = {"relay.backlog.retrying", "relay.destination.failing"}
    return any(each.name in signs and jobs[each.destination] >= MIN_FAILURES for each in sample)
