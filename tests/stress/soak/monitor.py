"""Polls the installation every few seconds during the soak test, as production monitoring would."""

import asyncio
import contextlib
import time

import aiohttp
import psycopg

from tests.stress.soak import gauges
from tests.stress.soak.gauges import Gauges
from tests.stress.soak.phases import COMMIT_FAILED, STATUS_UNAVAILABLE
from tests.stress.soak.production import Production
from tests.stress.soak.symptoms import Observation
from tests.stress.soak.timeline import Timeline
from tests.support.databases import connected
from tests.support.telemetry.collector import Span

_EVERY_S = 3.0


class Monitor:
    """Collects symptoms (findings, alerts and errors), gauge readings, and the trace spans of delivery attempts."""

    def __init__(self, production: Production, timeline: Timeline) -> None:
        self.observations: list[Observation] = []
        self.readings: list[tuple[float, Gauges]] = []
        self.spans: list[Span] = []
        self._production, self._timeline = production, timeline
        self._failures = 0

    async def run(self) -> None:
        """Polls until the task is canceled."""
        while True:
            await asyncio.sleep(_EVERY_S)
            await self._observe()
            await self._read_gauges()
            self.take_spans()

    def take_spans(self) -> None:
        """Keeps the delivery spans and clears the collector, because claim and settle spans would fill the memory."""
        collector = self._production.collector
        self.spans += [each for each in collector.spans if each.name.startswith("deliver ")]
        collector.spans.clear()
        collector.headers.clear()

    async def _observe(self) -> None:
        began_s, signs = time.time(), await self._signs()
        before = self.observations[-1].signs if self.observations else frozenset()
        for sign in sorted(before - signs.keys()):
            self._timeline.say(sign, "-")
        for sign in sorted(signs.keys() - before):
            self._timeline.say(f"{sign}: {signs[sign]}", "+")
        # Use the poll's midpoint, so that a poll that spans two phases is assigned to the phase that it mostly saw.
        self.observations.append(Observation((began_s + time.time()) / 2, frozenset(signs)))

    async def _signs(self) -> dict[str, str]:
        production = self._production
        try:
            signs = await production.replicas.findings()
        except (aiohttp.ClientError, TimeoutError) as error:
            signs = {STATUS_UNAVAILABLE: f"{type(error).__name__} {error}"}
        try:
            signs |= await production.prometheus.signs() if production.prometheus else {}
        except (aiohttp.ClientError, TimeoutError) as error:
            signs["alerts unread"] = f"{type(error).__name__} {error}"
        if failed := production.application.failures - self._failures:
            signs[COMMIT_FAILED] = f"{failed} transactions of the application"
            self._failures += failed
        ended = (each for each in production.replicas.serving if not each.is_alive)
        return signs | {f"{each.name} ended": f"by itself, with {each.process.returncode}" for each in ended}

    async def _read_gauges(self) -> None:
        # Skip the reading if a switchover is in progress or a replica has just exited.
        with contextlib.suppress(psycopg.OperationalError, OSError):
            async with connected(self._production.dsn) as connection:
                pids = {each.name: each.process.pid for each in self._production.replicas.serving}
                self.readings.append((time.time(), await gauges.read(connection, pids)))
