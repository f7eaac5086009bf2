"""`relay run --migrate`: creates the declared captures and restores lost triggers, without delaying deliveries."""

import asyncio
import contextlib
import logging
import math
import time
from collections.abc import AsyncIterator, Collection

from relay.captures.declared import read_facts
from relay.captures.steps import CaptureRequest, Step
from relay.config import Settings
from relay.database.connection.errors import DATABASE_ERRORS, raise_if_cancelled
from relay.errors import RelayError
from relay.operator.captures.applying import CaptureApplier
from relay.operator.captures.outcomes import CaptureOutcome
from relay.rules.backoff import next_backoff_s
from relay.runtime.process import Process
from relay.runtime.startup import create_pool
from relay.tasks import background_task
from relay.telemetry import event

# The first attempt normally takes milliseconds, so the captures exist when the replica reports that it has started.
# This only bounds an attempt that hangs, for example while it connects as the tables' owner.
_HEAD_START_S = 2.0
_FIRST_RETRY_S, _MAX_RETRY_S = 0.5, 15.0
# These obstacles can end without an operator: the application's migrations may run after the relay has started, and may
# build a table in several steps.
_TRANSIENT = frozenset({"missing_table", "missing_column", "missing_key", "busy", "raced"})


@contextlib.asynccontextmanager
async def apply_captures(process: Process, synced: Settings) -> AsyncIterator[None]:
    """Applies the captures of the configuration that was just synced, and retries while the context is open."""
    if not synced.captures:
        yield
        return
    captures = _StartupCaptures(process, synced)
    async with background_task(captures.run(), "captures"):
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(captures.attempted.wait(), _HEAD_START_S)
        yield


class _StartupCaptures:
    def __init__(self, process: Process, synced: Settings) -> None:
        self._process, self._synced, self._started_with = process, synced, process.settings
        self._logged: set[tuple[str, str | None]] = set()
        self.attempted = asyncio.Event()

    async def run(self) -> None:
        pending, delay_s = set(self._synced.captures), 0.0
        # Retrying forever would keep a database from sleeping.
        give_up_s = time.monotonic() + (self._synced.database.sleep_after_s or math.inf)
        while True:
            try:
                steps = await self._attempt(pending)
            except (RelayError, *DATABASE_ERRORS) as error:
                raise_if_cancelled()
                for topic in sorted(pending):
                    self._warn_once(topic, str(error))
            else:
                for step in steps:
                    self._log(step)
                pending = {step.topic for step in steps if step.obstacle and step.obstacle.kind in _TRANSIENT}
            self.attempted.set()
            delay_s = next_backoff_s(delay_s, _FIRST_RETRY_S, _MAX_RETRY_S)
            if not pending or time.monotonic() + delay_s > give_up_s:
                return
            await asyncio.sleep(delay_s)

    async def _attempt(self, topics: Collection[str]) -> list[Step]:
        process = self._process
        # A reload may have narrowed or removed a capture that is still waiting for its table.
        settings = self._synced if process.settings is self._started_with else process.settings
        request = CaptureRequest(
            [each for each in settings.declared_captures() if each.topic in topics], adds_only=True
        )
        async with create_pool(
            settings.database, process.connection_name, on_warning=process.report_lost_event
        ) as pool:
            applier = CaptureApplier(
                pool, settings.database, request, lambda text: event(logging.WARNING, "sync_warning", text=text)
            )
            return await applier.apply(await read_facts(pool, request))

    def _log(self, step: Step) -> None:
        if step.obstacle:
            self._warn_once(step.topic, step.obstacle.advice, CaptureOutcome.from_step(step).sql)
        elif step.action != "keep":
            event(logging.INFO, "capture_applied", capture=step.topic, table=str(step.table), action=step.action)

    def _warn_once(self, topic: str, why: str, sql: str | None = None) -> None:
        if (topic, why) not in self._logged:
            self._logged.add((topic, why))
            event(logging.WARNING, "capture_not_applied", capture=topic, why=why, sql=sql)
