"""One replica: a process and the outbox that it serves, as signals, reloads, probes and metrics see them."""

import asyncio
from collections.abc import Sequence

from relay.config import Settings
from relay.database.schema.migration import Comparison
from relay.model.destination import Destination
from relay.runtime.loop import Loop
from relay.runtime.outbox.outbox import Outbox
from relay.runtime.process import Process
from relay.runtime.shutdown import shut_down
from relay.telemetry.instruments import Sources


class Replica:
    """Serves the outbox in the database that the settings of `process` name."""

    def __init__(self, process: Process) -> None:
        self.process = process
        self.outbox = Outbox(process)
        #: Whether the configuration on disk was refused. The previous one then stays in use.
        self.outdated = False
        #: Whether it has begun to claim.
        self.started = False
        self._stop_requested = asyncio.Event()

    async def run(self) -> None:
        """Runs until `stop`; then finishes what is in flight and writes its outcomes."""
        async with self.process.group as group:
            tasks = [*self.outbox.start(), *self.process.loops.start(group)]
            self.started = True
            await self._stop_requested.wait()
            await shut_down(self.process, self.outbox, tasks)

    def stop(self) -> None:
        """Ends `run`: no more jobs start, and those in flight may finish. A second call cuts them off."""
        if self.stopping:
            self.outbox.cut_off()
        self._stop_requested.set()

    def configure(self, settings: Settings, destinations: Sequence[Destination]) -> None:
        """Uses these settings and destinations from now on.

        The sections that need a restart must be those that the replica started with (`relay.config.changes.live`).
        """
        self.process.settings = settings
        self.process.destinations.replace(destinations)
        self.outbox.on_configured()

    # What the health probes and the metrics read

    @property
    def stopping(self) -> bool:
        """Whether `stop` was called."""
        return self._stop_requested.is_set()

    @property
    def has_receivers(self) -> bool:
        """Whether a destination or the section `endpoints` is configured."""
        return bool(self.process.destinations) or self.process.endpoint_policy is not None

    @property
    def schema(self) -> Comparison | None:
        """How the database's schema compares with this version's; None before the first sample."""
        return self.outbox.maintenance.sampler.schema

    @property
    def loops(self) -> Sequence[Loop]:
        """All loops. Any thread may read them."""
        return [*self.outbox.loops, *self.process.loops]

    def sources(self) -> Sources:
        """What the metrics are read from."""
        process, outbox = self.process, self.outbox
        pipeline, maintenance = outbox.pipeline, outbox.maintenance
        dispatcher, endpoints = pipeline.configured.dispatcher, pipeline.endpoints
        return Sources(
            tally=process.tally,
            leases_lost=lambda: pipeline.leases.lost,
            lanes_healed=lambda: maintenance.sweeper.repaired,
            slots=lambda: [queue.slots() for queue in dispatcher.queues.values()],
            connections=lambda: process.senders.connections(waiting=dispatcher.slots.waiting),
            behind_s=lambda: [(each.name, each.behind_s) for each in self.loops],
            pool=outbox.database.pool,
            sample=lambda: maintenance.sampler.gauges,
            sample_age_s=lambda: maintenance.sampler.age_s,
            outdated=lambda: self.outdated,
            listening=lambda: outbox.listener.hears if process.settings.replica.notify else None,
            listen_failures=lambda: outbox.listener.failures,
            clock_offset_s=lambda: outbox.clock.offset_s,
            endpoints_cached=lambda: len(endpoints.cache) if endpoints else 0,
            endpoints_unusable=lambda: endpoints.cache.unusable if endpoints else 0,
        )
