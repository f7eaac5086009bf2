"""Reports a database that has left the list, since no replica will send its unfinished jobs or fire its timers."""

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

_COUNT_S = 5.0


class RemovedDatabase:
    """One database that has left. `known` is the identity that it last had."""

    def __init__(self, section: DatabaseSection, known: str | None) -> None:
        self._section = section
        self.identity = known
        #: Whether it has unfinished jobs or timers; None if that is not known.
        self.unfinished: bool | None = None

    async def check_unfinished(self, process: Process, turns: asyncio.Semaphore) -> None:
        """Finds out whether the database has unfinished jobs. Gives up after `_COUNT_S` seconds."""
        async with turns:
            await race(self._count(process), asyncio.sleep(_COUNT_S))

    def report(self, served_as: str | None) -> bool:
        """Logs the departure, and returns whether jobs may be abandoned. It may still be `served_as` another name."""
        if self.unfinished is False or served_as is not None:
            event(logging.INFO, "database_left", unfinished=False, served_as=served_as)
            return False
        found = "it has unfinished jobs or timers" if self.unfinished else "its jobs could not be counted"
        advice = (
            f"{found}, and no replica will deliver them; to resume delivery, list the database again under this name"
        )
        event(logging.WARNING, "database_left", unfinished=self.unfinished, advice=advice)
        return True

    async def _count(self, process: Process) -> None:
        name, lost = process.connection_name, process.report_lost_event
        with contextlib.suppress(RelayError, *DATABASE_ERRORS):
            async with create_pool(self._section, name, on_warning=lost, stay_connected=False) as database:
                self.identity = await read_identity(database)
                # The timers are read first, so one that fires meanwhile is found as a job.
                has_timers = bool(await Timers(database, TimerSelection()).first(1))
                self.unfinished = has_timers or (await Destinations(database).status()).has_unfinished
