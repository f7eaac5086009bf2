"""Reports a database that was removed from the list, since no replica will send its jobs or fire its timers."""

import asyncio
import contextlib
import logging

from relay.config.sections import DatabaseSection
from relay.database.connection.errors import DATABASE_ERRORS
from relay.errors import RelayError
from relay.multidb.directory import read_identity
from relay.operator.destinations.registry import Destinations
from relay.operator.timers import Timers, TimerSelection
from relay.runtime.process import Process
from relay.runtime.startup import create_pool
from relay.tasks import race
from relay.telemetry import event

_QUERY_TIMEOUT_S = 5.0


class RemovedDatabase:
    """A database that was removed from the list. `last_identity` is its last known identity, if any."""

    def __init__(self, section: DatabaseSection, last_identity: str | None) -> None:
        self._section = section
        self.identity = last_identity
        #: Whether the database has unfinished jobs, timers or changes of query captures; None if unknown.
        self.unfinished: bool | None = None

    async def check_unfinished(self, process: Process, semaphore: asyncio.Semaphore) -> None:
        """Sets `unfinished` by querying the database. Times out after `_QUERY_TIMEOUT_S`."""
        async with semaphore:
            await race(self._query(process), asyncio.sleep(_QUERY_TIMEOUT_S))

    def report(self, served_as: str | None) -> bool:
        """Logs the removal, and returns whether jobs may have been abandoned.

        `served_as` is another name under which the same database is still served, if there is one.
        """
        if self.unfinished is False or served_as is not None:
            event(logging.INFO, "database_left", unfinished=False, served_as=served_as)
            return False
        problem = (
            "it has unfinished jobs, timers or captured changes" if self.unfinished else "its jobs could not be counted"
        )
        advice = (
            f"{problem}, and no replica will deliver them; to resume delivery, list the database again under this name"
        )
        event(logging.WARNING, "database_left", unfinished=self.unfinished, advice=advice)
        return True

    async def _query(self, process: Process) -> None:
        name, on_warning = process.connection_name, process.report_lost_event
        with contextlib.suppress(RelayError, *DATABASE_ERRORS):
            async with create_pool(self._section, name, on_warning=on_warning, stay_connected=False) as database:
                self.identity = await read_identity(database)
                # Jobs are read last, so a timer that fires or a change that is handled meanwhile is found as a job.
                has_timers = bool(await Timers(database, TimerSelection()).first(1))
                [(has_changes,)] = await database.fetch("captures_unfinished", {})
                self.unfinished = has_timers or has_changes or (await Destinations(database).status()).has_unfinished
