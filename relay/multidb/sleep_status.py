"""Derives a database's sleep status from its recorded visits, the brief connections that check it for work."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import datetime

from relay.database.row import Row
from relay.model.endpoints import ALL_ENDPOINTS
from relay.rules.diagnosis.destination_condition import Condition, summarize


@dataclass(frozen=True, slots=True)
class Asleep:
    """A sleeping database: no replica is connected, but a replica checks it for work every `every_s` seconds.

    `seen_by` and `version` identify the replica that checked last, `seen_age_s` seconds ago. That replica serves
    `destinations`, and also customer endpoints if `endpoints` is true.
    """

    seen_at: datetime
    seen_age_s: float
    seen_by: str
    version: str
    every_s: float
    destinations: list[str]
    endpoints: bool


def sleep_status(visits: Sequence[Row], replicas: Sequence[Row]) -> Asleep | None:
    """Returns when and by whom a sleeping database was last checked for work (last_visit.sql, replicas.sql).

    Returns None if a replica is connected, or if no replica visits the database.
    """
    return None if replicas else next((row.into(Asleep) for row in visits), None)


def visit_intervals_s(visits: Sequence[Row]) -> dict[str, float]:
    """Returns, by destination, how often a sleeping database is checked for work. `ep.*` stands for all endpoints.

    With `--until-idle`, this is the interval between runs. The intervals also apply while the replica is connected,
    because the jobs had to wait until it checked.
    """
    if not visits:
        return {}
    [visit] = visits
    visitors = [(other["destinations"], other["endpoints"], other["every_s"]) for other in visit.others]
    visitors.append((visit.destinations, visit.endpoints, visit.every_s))
    return {
        name: every_s
        for names, endpoints, every_s in visitors
        for name in ([*names, ALL_ENDPOINTS] if endpoints else names)
    }


def is_visited(name: str, visits: Sequence[Row], replicas: Sequence[Row]) -> bool:
    """Whether the destination `name` is served by a disconnected replica that periodically checks for work."""
    return any(
        (name in visit.destinations and all(replica.name != visit.seen_by for replica in replicas))
        or any(name in other["destinations"] for other in visit.others)
        for visit in visits
    )


def fallback_condition(name: str, visits: Sequence[Row], replicas: Sequence[Row]) -> Condition | None:
    """Returns the health of a destination that conditions.sql did not return; None if the database is not served."""
    if replicas:
        # A replica may have disconnected since `replicas` was read, as happens whenever the database falls asleep.
        connected = sum(name in replica.destinations for replica in replicas)
        return Condition(connected, asleep=not connected and is_visited(name, visits, replicas))
    if not visits:
        return None
    [visit] = visits
    states = [visit.breakers[name]] if name in visit.breakers else []
    return replace(summarize(0, states, visit.now_epoch_s), asleep=is_visited(name, visits, replicas))
