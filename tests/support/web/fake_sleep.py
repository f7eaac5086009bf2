"""What the dashboard is told about sleeping databases, without a replica."""

from dataclasses import dataclass, field

from relay.maintenance.gauges import cap_per_destination
from relay.model.multidb import CachedFindings, SleepState
from relay.multidb.sleep_view import SleepView
from relay.telemetry.counters import Gauge


@dataclass
class FakeSleepSource:
    """What a replica knows about its sleeping databases, and the names that it was asked to wake."""

    states: dict[str, SleepState]
    samples: dict[str, list[Gauge]] = field(default_factory=dict)
    findings: dict[str, CachedFindings] = field(default_factory=dict)
    woken: list[str] = field(default_factory=list)

    def sleep_view(self) -> SleepView:
        """Returns it in the form that the dashboard takes."""
        return SleepView(
            self.states.get,
            lambda name: self.samples.get(name, []),
            lambda name: self.findings.get(name, CachedFindings()),
            self.woken.append,
            ["billing", "search"],
            cap_per_destination,
        )
