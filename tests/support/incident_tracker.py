"""Runs the incident tracker, which emits `relay.job.delayed`, without a replica."""

from relay.config import Settings
from relay.database.connection.pool import Database
from relay.maintenance.incidents.tracker import IncidentTracker


def make_tracker(database: Database, name: str = "", **sections: object) -> IncidentTracker:
    """Returns a tracker that opens or closes an incident at the second check."""
    content = {"database": {"dsn": "dbname=unused"}, "defaults": {"failing_after_s": 1e-4}, **sections}
    settings = Settings.model_validate(content)
    return IncidentTracker(database, name, lambda: settings)


async def check_twice(database: Database, name: str = "") -> None:
    """Runs two incident checks, which is enough to emit the events for the current findings."""
    for _ in range(2):
        assert (await make_tracker(database, name).check()).status
