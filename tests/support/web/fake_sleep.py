"""A fake source of information about sleeping databases, for dashboard tests without a replica."""

from dataclasses import dataclass, field

from relay.model.multidb import CachedFindings, SleepState
from relay.multidb.sleep_view import SleepView
from relay.telemetry.counters import Gauge


@dataclass
class FakeSleepSource:
    """The state that a replica would keep about sleeping databases. `woken` records the requests to wake one."""

    states: dict[str, SleepState]
    samples: dict[str, list[Gauge]] = field(default_factory=dict)
    findings: dict[str, CachedFindings] = field(default_factory=dict)
    woken: list[str] = field(default_factory=list)

    def sleep_view(self) -> SleepView:
        """Returns this state as the `SleepView` that the dashboard reads."""
        return SleepView(
            self.states.get,
            lambda name: self.samples.get(name, []),
            lambda name: self.findings.get(name, CachedFindings()),
            self.woken.append,
            ["billing", "search"],
        )
