"""Compares a database's registry with the configuration, at the start and after each reload."""

import logging
from collections.abc import Sequence
from collections.abc import Set as AbstractSet

from relay.config import Settings
from relay.database.connection.pool import Database
from relay.model.destination import Destination
from relay.operator.endpoints.catalogue import unserved
from relay.operator.registry import Destinations
from relay.telemetry import event


async def report_differences(
    database: Database, settings: Settings, destinations: Sequence[Destination], skipped: AbstractSet[str]
) -> None:
    """Logs where the registry differs from the configuration. Also logs if the configuration has no destination.

    Only `relay sync` changes the registry.
    """
    registered = {r.name: r for r in await Destinations(database).registered() if not r.retired}
    if sentence := await unserved(database, configured=settings.endpoints.is_present):
        event(logging.WARNING, "endpoints_differ", advice=sentence)
    if not destinations and not settings.endpoints.is_present:
        event(logging.ERROR, "no_destinations", advice="name the configuration file with --config or RELAY_CONFIG")
    for destination in destinations:
        known = registered.get(destination.name)
        if known is None:
            event(
                logging.WARNING, "destination_not_registered", destination=destination.name, advice="run `relay sync`"
            )
        elif (set(known.topics), known.on_dead) != (set(destination.topics), destination.on_dead):
            event(logging.WARNING, "destination_differs", destination=destination.name, advice="run `relay sync`")
    for name in registered.keys() - {d.name for d in destinations} - skipped:
        advice = "outside of a rollout, configure it or run `relay sync --retire`"
        event(logging.WARNING, "destination_not_configured", destination=name, advice=advice)
