"""Runs real replicas through several failure scenarios concurrently, each with its own destination or endpoint."""

import asyncio
import itertools
import time
from collections.abc import Mapping
from dataclasses import dataclass

from aiohttp import web

from tests.support import fast_clock
from tests.support.databases import connected
from tests.support.endpoints.installation import KEY, SECTION
from tests.support.failure_scenarios import HANGS, RESETS, FailureScenario, SimulatedReceiver
from tests.support.installation import SECRET, Installation
from tests.support.receiver import Arrival, Receiver

_INSERT = """INSERT INTO outbox.job (topic, destination, tenant, entity_key, payload)
             SELECT 'order.paid', CASE WHEN NOT %(endpoints)s THEN name END, CASE WHEN %(endpoints)s THEN name END,
                    entity::text, to_json(number)
               FROM unnest(%(names)s::text[], %(numbers)s::int[], %(entities)s::int[]) AS j (name, number, entity)"""


@dataclass(frozen=True)
class Fleet:
    """Replicas with default settings, except for `retry.early` and each scenario's `max_attempts`."""

    replicas: int = 2
    early: bool = True
    endpoints: bool = False
    speed: int = 40

    async def lived(
        self, troubles: Mapping[str, FailureScenario], until_s: float, seed: int = 1
    ) -> dict[str, SimulatedReceiver]:
        """Runs the scenarios for `until_s` seconds on an accelerated clock, and returns their receivers by name."""
        receivers = {name: SimulatedReceiver(each, seed) for name, each in troubles.items()}
        return await fast_clock.on_fast_clock(self.live, receivers, until_s, speed=self.speed, endpoints=self.endpoints)

    async def live(
        self, installation: Installation, receivers: dict[str, SimulatedReceiver], until_s: float
    ) -> dict[str, SimulatedReceiver]:
        async def respond(arrival: Arrival) -> web.StreamResponse:
            reply = receivers[arrival.path[1:]].reply(int(arrival.body), time.monotonic() - began_s)
            if reply == RESETS and arrival.transport:
                arrival.transport.abort()
            if reply in {HANGS, RESETS}:
                await asyncio.Future()
            headers = {"Retry-After": str(reply.retry_after_s)} if reply.retry_after_s else {}
            return web.Response(status=reply.status, headers=headers)

        async with Receiver(respond, cancels=True) as receiver:
            await self._configure(installation, receivers, receiver)
            await fast_clock.start(installation, self.replicas)
            began_s = time.monotonic()
            await self._produce(installation.dsn, receivers, began_s)
            await asyncio.sleep(began_s + until_s - time.monotonic())
            await installation.kill_all()
        return receivers

    async def _configure(
        self, installation: Installation, receivers: Mapping[str, SimulatedReceiver], at: Receiver
    ) -> None:
        retry = {} if self.early else {"early": False}
        if not self.endpoints:
            installation.configure(
                {
                    name: {"url": at.url(f"/{name}"), "retry": {**retry, "max_attempts": each.trouble.max_attempts}}
                    for name, each in receivers.items()
                }
            )
            return
        needed = {key: SECTION[key] for key in ("keys", "topics", "egress", "insecure_http")}
        installation.environment["ENDPOINT_KEY"] = KEY
        installation.configure({}, endpoints={**needed, "retry": retry})
        synced = await installation.command("sync", within_s=fast_clock.START_S)
        assert synced.code == 0, synced.error
        async with connected(installation.dsn) as connection:
            for name in receivers:
                add = "SELECT outbox.add_endpoint(%s, %s, secret => %s)"
                await connection.execute(add, (name, at.url(f"/{name}"), SECRET))

    async def _produce(self, dsn: str, receivers: Mapping[str, SimulatedReceiver], began_s: float) -> None:
        inserts = sorted(
            (round(job.at_s), name, number, job.entity)
            for name, each in receivers.items()
            for number, job in enumerate(each.trouble.inserts)
        )
        async with connected(dsn) as connection:
            for second, jobs in itertools.groupby(inserts, key=lambda job: job[0]):
                await asyncio.sleep(began_s + second - time.monotonic())
                _, names, numbers, entities = map(list, zip(*jobs, strict=True))
                columns = {"names": names, "numbers": numbers, "entities": entities}
                await connection.execute(_INSERT, {"endpoints": self.endpoints, **columns})
