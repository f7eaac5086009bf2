"""Whether a database sleeps: no replica is connected, and replicas only visit it."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import datetime

from relay.database.row import Row
from relay.rules.diagnosis.destination_condition import Condition, summarise


@dataclass(frozen=True, slots=True)
class Asleep:
    """A database to which no replica is connected, but which is still visited `every_s` seconds.

    The replica `seen_by`, of this `version`, was the last to look at it, `seen_age_s` seconds ago. It serves the
    `destinations`, and with `endpoints` those of tenants.
    """

    seen_at: datetime
    seen_age_s: float
    seen_by: str
    version: str
    every_s: float
    destinations: list[str]
    endpoints: bool


def asleep(visits: Sequence[Row], replicas: Sequence[Row]) -> Asleep | None:
    """Returns the last visit of a sleeping database, from the rows of last_visit.sql and replicas.sql.

    Returns None if a replica is connected, or if none visits.
    """
    return None if replicas else next((row.into(Asleep) for row in visits), None)


def unpublished(name: str, visits: Sequence[Row], replicas: Sequence[Row]) -> Condition | None:
    """Returns the condition of a destination that conditions.sql has not found; None if nobody serves the database."""
    if replicas:
        # A replica may have left since `replicas` was read, as happens whenever the database falls asleep.
        return Condition(sum(name in each.destinations for each in replicas))
    if not visits:
        return None
    [visit] = visits
    states = [visit.breakers[name]] if name in visit.breakers else []
    return replace(summarise(0, states, visit.now_epoch_s), asleep=name in visit.destinations)
