"""A load balancer that forwards each wake request to a replica that accepts it, like a Kubernetes Service."""

import contextlib
import random
import time
from collections.abc import Callable, Mapping
from typing import NamedTuple

from aiohttp import ClientError, ClientSession, ClientTimeout, web

from tests.support.ports import free_port

TOKEN = "wake-token-for-a-laboratory-only"


class Accepted(NamedTuple):
    """A wake request that a replica has accepted."""

    database: str
    replica: str
    at_s: float


class Balancer:
    """Load balancer for wake requests. `ready` returns the ports of the replicas that are not stopping or frozen."""

    def __init__(self, seed: str) -> None:
        self.port = free_port()
        self.ready: Callable[[], Mapping[str, int]] = dict
        self.accepted: list[Accepted] = []
        self._rng = random.Random(seed)

    async def start(self) -> web.AppRunner:
        """Starts listening. The caller must clean up the returned runner."""
        application = web.Application()
        for path in ("/wake", "/wake/{database}"):
            application.router.add_post(path, self._pass_on)
        runner = web.AppRunner(application, access_log=None)
        await runner.setup()
        await web.TCPSite(runner, "127.0.0.1", self.port).start()
        return runner

    async def wake(self, database: str, headers: Mapping[str, str] | None = None) -> int:
        """Sends a wake request to the replicas in random order until one accepts it. Returns the last HTTP status."""
        status, replicas = 503, list(self.ready().items())
        for name, port in self._rng.sample(replicas, len(replicas)):
            url = f"http://127.0.0.1:{port}/wake/{database}".rstrip("/")
            with contextlib.suppress(ClientError, TimeoutError):
                async with (
                    ClientSession(timeout=ClientTimeout(total=5)) as client,
                    client.post(url, headers=headers or {"Authorization": f"Bearer {TOKEN}"}) as response,
                ):
                    status = response.status
            if status == 202:
                self.accepted.append(Accepted(database, name, time.monotonic()))
                break
        return status

    async def _pass_on(self, request: web.Request) -> web.Response:
        headers = {name: value for name, value in request.headers.items() if name.lower() != "host"}
        return web.Response(status=await self.wake(request.match_info.get("database", ""), headers))
