"""Checks the incidents of a sleeping database during a regular visit, so that the database need not wake for them."""

import asyncio

from relay.config.sections import DatabaseSection
from relay.database.connection.errors import DATABASE_ERRORS, raise_if_cancelled
from relay.errors import RelayError
from relay.maintenance.incidents.tracker import IncidentTracker, report_failure
from relay.runtime.process import Process
from relay.runtime.startup import create_pool


async def check_incidents(process: Process, section: DatabaseSection) -> bool:
    """Returns whether the check wrote an event. A failed check does not fail the visit."""
    name, lost = f"{process.connection_name} visit", process.report_lost_event
    try:
        async with (
            asyncio.timeout(section.connect_timeout_s),
            create_pool(section, name, on_warning=lost, pool_size=1, stay_connected=False) as database,
        ):
            checked = await IncidentTracker(database, section.name, lambda: process.settings).check()
    except (RelayError, TimeoutError, *DATABASE_ERRORS) as error:
        raise_if_cancelled()
        report_failure(error)
        return False
    return checked.has_events
