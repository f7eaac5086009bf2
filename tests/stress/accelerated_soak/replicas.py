"""Two replicas that are restarted and replaced as Kubernetes would do it."""

import asyncio
import itertools
import signal

from tests.stress.accelerated_soak.recording import Recording
from tests.support.installation import Installation, Replica
from tests.support.ports import free_port
from tests.support.waiting import eventually


class Replicas:
    """The running replicas. `serving` maps ports to replicas that have started and have not been told to stop."""

    def __init__(self, installation: Installation, recording: Recording) -> None:
        self._installation, self._recording = installation, recording
        self._numbers = itertools.count(1)
        self._changing = asyncio.Lock()
        self.serving: dict[int, Replica] = {}

    async def add(self) -> None:
        """Starts a replica, retrying if it exits during startup because the database seems unresponsive."""
        name, port = f"r{next(self._numbers)}", free_port()
        self._installation.environment["RELAY_WEB_PORT"] = str(port)
        while True:
            replica = await self._installation.spawn(name)
            while replica.is_alive:
                if replica.logged("replica_started"):
                    self.serving[port] = replica
                    return
                await asyncio.sleep(5)

    async def roll_out(self) -> None:
        async with self._changing:
            for port in list(self.serving):
                await self.add()
                old = self.serving.pop(port)
                old.signal(signal.SIGTERM)
                await eventually(lambda old=old: not old.is_alive, within_s=None, every_s=5)

    async def replace_crashed(self) -> None:
        async with self._changing:
            for port in [port for port, each in self.serving.items() if not each.is_alive]:
                self._recording.add("errors", error=f"{self.serving.pop(port).name} has ended by itself")
                await self.add()
