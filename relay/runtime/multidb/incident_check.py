"""Updates a sleeping database's incidents during its periodic check for work, so that it need not wake for this."""

import asyncio

from relay.config.sections import DatabaseSection
from relay.database.connection.errors import DATABASE_ERRORS, raise_if_cancelled
from relay.errors import RelayError
from relay.maintenance.incidents.tracker import IncidentTracker, report_failure
from relay.runtime.process import Process
from relay.runtime.startup import create_pool


async def check_incidents(process: Process, section: DatabaseSection) -> bool:
    """Runs the incident check and returns whether it wrote an event. Errors are logged, not raised."""
    name, on_warning = f"{process.connection_name} visit", process.report_lost_event
    try:
        async with (
            asyncio.timeout(section.connect_timeout_s),
            create_pool(section, name, on_warning=on_warning, pool_size=1, stay_connected=False) as database,
        ):
            result = await IncidentTracker(database, section.name, lambda: process.settings).check()
    except (RelayError, TimeoutError, *DATABASE_ERRORS) as error:
        raise_if_cancelled()
        report_failure(error)
        return False
    return result.has_events
