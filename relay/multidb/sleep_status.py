"""Whether a database sleeps: no replica is connected, and replicas only visit it."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import datetime

from relay.database.row import Row
from relay.model.endpoints import ALL_ENDPOINTS
from relay.rules.diagnosis.destination_condition import Condition, summarize


@dataclass(frozen=True, slots=True)
class Asleep:
    """A database to which no replica is connected, but which is still visited `every_s` seconds.

    The replica `seen_by`, of this `version`, was the last to visit it, `seen_age_s` seconds ago. It serves the
    `destinations`, and with `endpoints` those of tenants.
    """

    seen_at: datetime
    seen_age_s: float
    seen_by: str
    version: str
    every_s: float
    destinations: list[str]
    endpoints: bool


def sleep_status(visits: Sequence[Row], replicas: Sequence[Row]) -> Asleep | None:
    """Returns the last visit of a sleeping database, from the rows of last_visit.sql and replicas.sql.

    Returns None if a replica is connected, or if none visits.
    """
    return None if replicas else next((row.into(Asleep) for row in visits), None)


def visit_intervals_s(visits: Sequence[Row]) -> dict[str, float]:
    """Returns the time between two visits or runs for each destination that has any; `ep.*` stands for the endpoints.

    The result also applies while a visiting replica is connected, since the jobs have waited for its visit.
    """
    if not visits:
        return {}
    [visit] = visits
    visitors = [(each["destinations"], each["endpoints"], each["every_s"]) for each in visit.others]
    visitors.append((visit.destinations, visit.endpoints, visit.every_s))
    return {
        name: every_s
        for names, endpoints, every_s in visitors
        for name in ([*names, ALL_ENDPOINTS] if endpoints else names)
    }


def is_visited(name: str, visits: Sequence[Row], replicas: Sequence[Row]) -> bool:
    """Whether a replica that is not connected visits the database for this destination."""
    return any(
        (name in visit.destinations and all(each.name != visit.seen_by for each in replicas))
        or any(name in each["destinations"] for each in visit.others)
        for visit in visits
    )


def fallback_condition(name: str, visits: Sequence[Row], replicas: Sequence[Row]) -> Condition | None:
    """Returns the condition of a destination that conditions.sql has not found; None if nobody serves the database."""
    if replicas:
        # A replica may have left since `replicas` was read, as happens whenever the database falls asleep.
        connected = sum(name in each.destinations for each in replicas)
        return Condition(connected, asleep=not connected and is_visited(name, visits, replicas))
    if not visits:
        return None
    [visit] = visits
    states = [visit.breakers[name]] if name in visit.breakers else []
    return replace(summarize(0, states, visit.now_epoch_s), asleep=is_visited(name, visits, replicas))
