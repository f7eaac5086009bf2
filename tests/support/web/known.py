"""What the dashboard is told about sleeping databases, without a replica."""

from dataclasses import dataclass, field

from relay.databases.sleep_view import SleepView
from relay.maintenance.gauges import cap_of_each
from relay.model.databases import CachedFindings, Rest
from relay.telemetry.tally import Gauge


@dataclass
class Known:
    """What a replica knows about its sleeping databases, and the names that it was asked to wake."""

    rests: dict[str, Rest]
    samples: dict[str, list[Gauge]] = field(default_factory=dict)
    sightings: dict[str, CachedFindings] = field(default_factory=dict)
    woken: list[str] = field(default_factory=list)

    def sleeper(self) -> SleepView:
        """Returns it in the form that the dashboard takes."""
        return SleepView(
            self.rests.get,
            lambda name: self.samples.get(name, []),
            lambda name: self.sightings.get(name, CachedFindings()),
            self.woken.append,
            ["billing", "search"],
            cap_of_each,
        )
