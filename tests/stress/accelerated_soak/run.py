"""Runs the script on an accelerated clock without checking results. A failed step is recorded and the run continues."""

import asyncio
import copy
import itertools
import json
import time
import traceback
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

import aiohttp
from aiohttp import web

from tests.stress.accelerated_soak import script
from tests.stress.accelerated_soak.monitor import TOKEN, Monitor
from tests.stress.accelerated_soak.recording import Recording
from tests.stress.accelerated_soak.replicas import Replicas
from tests.stress.accelerated_soak.script import DAY, MINUTE, TENANTS, Step
from tests.support import databases, oauth_provider
from tests.support.endpoints.installation import KEY, SECTION
from tests.support.failure_scenarios import SimulatedReceiver
from tests.support.installation import SECRET, Installation
from tests.support.receiver import Arrival, Receiver
from tests.support.waiting import eventually

Action = Callable[[], Awaitable[None]]

_INSERT = """INSERT INTO outbox.job (topic, destination, tenant, entity_key, payload, priority)
             VALUES ('order.paid', %s, %s, %s::text, to_json(%s::int), %s)"""
_SCHEDULE = """SELECT outbox.schedule('report.due', %(number)s::text, now() + %(in_s)s * interval '1 s',
                                      to_json(%(number)s::int), destination => 'reports')"""
# A command has timeouts of a few seconds, which a stall can exceed.
_TRIES = 20
# No job is inserted in the last minutes, so that all can arrive.
_LAST_S = 20 * MINUTE
# Jobs and quotas start on the full minute, so observations are offset to avoid always seeing that transient state.
_PHASE_S = 20


async def run_script(installation: Installation, folder: Path, seed: int, until_s: float) -> None:
    """Records the script up to `until_s` in the folder."""
    run = _Run(installation, Recording(folder), seed, until_s)
    async with Receiver(run.respond) as receiver:
        await run.install(receiver)
        await run.play()
        # Wait here without a timeout: the default one-minute wait is too short for a stall on the accelerated clock.
        for replica in installation.replicas:
            replica.process.kill()
        await eventually(lambda: not any(each.is_alive for each in installation.replicas), within_s=None, every_s=5)


class _Run:
    def __init__(self, installation: Installation, recording: Recording, seed: int, until_s: float) -> None:
        self._installation, self._recording, self._seed, self._until_s = installation, recording, seed, until_s
        self._receivers = {name: SimulatedReceiver(each, seed) for name, each in script.build_scenarios(seed).items()}
        self._provider = oauth_provider.OAuthProvider(expires_in=script.HOUR)
        self._replicas = Replicas(installation, recording)

    async def respond(self, arrival: Arrival) -> web.StreamResponse:
        name = arrival.path[1:]
        if name == "token":
            self._recording.add("tokens")
            return await self._provider.respond(arrival)
        if name == "ops":
            self._recording.add("events", **json.loads(arrival.body))
            return web.Response(status=204)
        if name == "gateway":
            response = await self._provider.protect(arrival)
        else:
            reply = self._receivers[name].reply(int(arrival.body), self._recording.now_s)
            headers = {"Retry-After": str(reply.retry_after_s)} if reply.retry_after_s else {}
            response = web.Response(status=reply.status, headers=headers)
        self._recording.add(
            "requests",
            name=name,
            number=int(arrival.body),
            status=response.status,
            is_abandoned=arrival.is_abandoned(),
        )
        return response

    async def install(self, receiver: Receiver) -> None:
        destinations = {name: {"url": receiver.url(f"/{name}")} for name in self._receivers if name not in TENANTS}
        destinations["ops"] = {"url": receiver.url("/ops"), "topics": ["relay.*"]}
        client = {"client_id": oauth_provider.ID, "client_secret": {"env": "CLIENT_SECRET"}}
        destinations["gateway"]["auth"] = {"oauth2": {"token_url": receiver.url("/token"), **client}}
        endpoints = {key: SECTION[key] for key in ("keys", "topics", "egress", "insecure_http")}
        self._installation.environment |= {"ENDPOINT_KEY": KEY, "CLIENT_SECRET": oauth_provider.SECRET, "TOKEN": TOKEN}
        self._installation.configure(destinations, endpoints=endpoints, web={"viewer_token": {"env": "TOKEN"}})
        await self._command("sync")
        for name in TENANTS:
            add = "SELECT outbox.add_endpoint(%s, %s, secret => %s)"
            await databases.run(self._installation.dsn, add, name, receiver.url(f"/{name}"), SECRET)
        await self._replicas.add()
        await self._replicas.add()

    async def play(self) -> None:
        async with databases.connected(self._installation.dsn) as connection, aiohttp.ClientSession() as http:
            watch = Monitor(self._installation, self._replicas, self._recording, connection, http)
            self._recording.began_s = time.monotonic()
            self._recording.add("run", seed=self._seed, until_s=self._until_s)
            often = (watch.metrics, watch.log, watch.processes, self._replicas.replace_crashed)
            await asyncio.gather(
                self._try(self._produce),
                *(self._try(partial(self._operate, each)) for each in script.STEPS if each.at_s < self._until_s),
                *(self._repeat(each, MINUTE) for each in often),
                self._repeat(watch.status, 7 * MINUTE),  # Avoids synchronizing with the job inserts.
                self._repeat(watch.tables, 10 * MINUTE),
                self._repeat(watch.pulse, 1),
            )

    async def _try(self, action: Action) -> None:
        try:
            await action()
        except Exception:  # noqa: BLE001 - the judge reports it
            self._recording.add("errors", error=traceback.format_exc())

    async def _repeat(self, action: Action, every_s: float) -> None:
        while self._recording.now_s < self._until_s:
            await asyncio.sleep(every_s - (self._recording.now_s - _PHASE_S) % every_s)
            await self._try(action)

    async def _produce(self) -> None:
        """Inserts each job at its time, or sets its timer a day before. Jobs of the same time share a transaction."""
        planned = sorted(
            (job.at_s - DAY if name == "reports" else job.at_s, name, number)
            for name, each in self._receivers.items()
            for number, job in enumerate(each.trouble.inserts)
            if job.at_s < self._until_s - _LAST_S
        )
        async with databases.connected(self._installation.dsn) as connection:
            for (at_s, name), jobs in itertools.groupby(planned, key=lambda each: each[:2]):
                await asyncio.sleep(at_s - self._recording.now_s)
                numbers = [number for _, _, number in jobs]
                async with connection.transaction(), connection.cursor() as cursor:
                    if name == "reports":
                        in_s = at_s + DAY - self._recording.now_s
                        await cursor.executemany(_SCHEDULE, [{"number": each, "in_s": in_s} for each in numbers])
                    else:
                        await cursor.executemany(_INSERT, [self._columns(name, each) for each in numbers])
                self._recording.add("commits", name=name, numbers=numbers)

    def _columns(self, name: str, number: int) -> tuple:
        destination, tenant = (None, name) if name in TENANTS else (name, None)
        priority = 3 if name == "search" and number < script.IMPORTED_JOBS else 1
        return destination, tenant, self._receivers[name].trouble.inserts[number].entity, number, priority

    async def _operate(self, step: Step) -> None:
        await asyncio.sleep(step.at_s - self._recording.now_s)
        await (self._command(step.command) if step.command else self._replicas.roll_out())
        self._recording.add("steps", name=step.name)

    async def _command(self, command: str) -> None:
        operator = copy.copy(self._installation)
        operator.environment = {**operator.environment, "RELAY_DATABASE_CONNECT_TIMEOUT_S": "300"}
        for _ in range(_TRIES):
            done = await operator.command(*command.split(), within_s=None)
            if done.code == 0:
                return
        raise AssertionError(f"relay {command}: {done.error}")
