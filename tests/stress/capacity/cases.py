"""Load patterns for one destination or endpoint with default settings. Cases only measure; the tests assert."""

import asyncio
import contextlib
import json
import math
import random
import time
from collections.abc import Callable
from dataclasses import KW_ONLY, dataclass

from aiohttp import web

from tests.support.databases import run
from tests.support.endpoints.installation import KEY
from tests.support.receiver import Receiver
from tests.support.waiting import eventually

_ENDPOINTS = {
    "keys": [{"env": "ENDPOINT_KEY"}],
    "topics": {"good": {}, "bad": {}},
    "egress": ["127.0.0.0/8"],
    "insecure_http": True,
}
_INSERT = """INSERT INTO outbox.job (topic, tenant, entity_key, payload)
             SELECT %s, %s, gen_random_uuid()::text, to_json(%s::text) FROM generate_series(1, %s)"""
_MEASURED = """
SELECT (SELECT count(*) FROM outbox.job WHERE status = 'done' AND finished_at - t.at BETWEEN t.since AND t.until),
       (SELECT count(*) FROM outbox.attempt WHERE failed_at - t.at BETWEEN t.since AND t.until)
  FROM (SELECT least((SELECT min(failed_at) FROM outbox.attempt), min(run_at) FILTER (WHERE status = 'done')) AS at,
               make_interval(secs => %s) AS since, make_interval(secs => %s) AS until
          FROM outbox.job) t
"""
_WAIT = """SELECT count(*) FILTER (WHERE status <> 'done'),
                  max(extract(epoch FROM coalesce(finished_at, now()) - created_at))::float8
             FROM outbox.job WHERE topic = 'good'"""


@dataclass(frozen=True)
class Case:
    """Base class of the cases. `mode` is "destination", "endpoint", or "runs" (served by `relay run --until-idle`)."""

    name: str
    _: KW_ONLY
    mode: str = "destination"
    replicas: int = 1

    def __str__(self):
        return f"{self.name}, {self.mode}, {self.replicas}"

    @contextlib.asynccontextmanager
    async def served(self, installation, url):
        """Delivers to `url` while the context is open, using replicas or consecutive `--until-idle` runs."""
        await self._configure(installation, url)
        if self.mode != "runs":
            await asyncio.gather(*(installation.start(f"replica-{number}") for number in range(self.replicas)))
            yield
            return
        runs = asyncio.create_task(_run_again_and_again(installation))
        try:
            yield
        finally:
            runs.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await runs

    async def insert(self, installation, topic, jobs, text=None):
        """Inserts jobs of different entities. Their payload is `text`, or the topic."""
        tenant = "acme" if self.mode == "endpoint" else None
        await run(installation.dsn, _INSERT, topic, tenant, text or topic, jobs)

    async def _configure(self, installation, url):
        installation.base_settings = {}
        if self.mode == "endpoint":
            installation.environment["ENDPOINT_KEY"] = KEY
            installation.configure({}, endpoints=_ENDPOINTS)
        else:
            installation.configure({"shop": {"url": url, "topics": ["*"]}})
        await installation.succeed("migrate")
        await installation.succeed("sync")
        if self.mode == "endpoint":
            await installation.succeed("endpoint", "add", "acme", url)


async def _run_again_and_again(installation):
    while True:
        one = await installation.spawn("run", ("run", "--until-idle", "--json", "--time-limit", "30s"))
        assert await one.ended() == 0, json.dumps(one.events)


@dataclass(frozen=True)
class ThroughputCase(Case):
    """Measures how much of a receiver's capacity (`per_s` jobs per second) a backlog uses.

    `share` is the deliveries during `for_s` divided by the capacity. The backlog is inserted while the replicas run, so
    the time they need to learn the limit counts, except for the first `from_s` seconds.
    """

    receiver: Callable
    per_s: float
    from_s: int = 0
    for_s: int = 45
    least: float = 0.7

    async def measure(self, installation, folder):
        async with self.receiver(folder) as url, self.served(installation, url):
            until_s = self.from_s + self.for_s
            await self.insert(installation, "good", round(self.per_s * (until_s + 30)) + 500)
            await asyncio.sleep(until_s + 4)
            [(done, failed)] = await run(installation.dsn, _MEASURED, self.from_s, until_s)
        return {"share": done / self.per_s / self.for_s, "refused": failed / max(1, done + failed)}


@dataclass(frozen=True)
class PoisonJobCase(Case):
    """Measures the longest insert-to-delivery time of healthy jobs behind `bad` poison jobs.

    Poison jobs get `status`. With `every_s`, new poison jobs keep arriving.
    """

    bad: int
    most_s: float
    status: int = 500
    every_s: float = 0.0
    after_s: float = 0.0

    async def measure(self, installation, _folder):
        async def respond(arrival):
            return web.Response(status=204 if b"good" in arrival.body else self.status)

        async with Receiver(respond) as receiver, self.served(installation, receiver.url()):
            await self.insert(installation, "bad", self.bad)
            waits_s = []
            for _ in range(3 if self.every_s else 1):
                until_s = time.monotonic() + self.after_s
                while (left_s := until_s - time.monotonic()) > 0:
                    await self.insert(installation, "bad", int(self.every_s > 0))
                    await asyncio.sleep(self.every_s or left_s)
                await self.insert(installation, "good", 3)
                waits_s.append(await self._waited_s(installation.dsn))
        return {"wait_s": max(waits_s), "requests": len(receiver.arrivals)}

    async def _waited_s(self, dsn):
        async def is_decided():
            [(left, waited_s)] = await run(dsn, _WAIT)
            return not left or waited_s > self.most_s + 10

        await eventually(is_decided, within_s=None, every_s=0.5)
        [(_, waited_s)] = await run(dsn, _WAIT)
        return waited_s


@dataclass(frozen=True)
class SteadyTrafficCase(Case):
    """100 s of steady traffic to an unlimited receiver, which responds in 0.1 s unless it hangs, fails or slows.

    `wait_s` is a healthy job's longest wait for its first attempt. `later_s` is the same from 15 s after the slowdown.
    """

    per_s: float
    hangs: bool = False
    fails: bool = False
    slows: bool = False

    async def measure(self, installation, _folder):
        rng, inserted_s, began_s = random.Random(1), {}, math.inf

        async def respond(arrival):
            if self.fails and rng.random() < 1 / 3:
                return web.Response(status=502)
            is_slow = self.slows and 20 < arrival.started - began_s < 60
            await asyncio.sleep(16 if b"bad" in arrival.body else 8 if is_slow else 0.1)
            return web.Response(status=204)

        async with Receiver(respond) as receiver, self.served(installation, receiver.url()):
            began_s = time.monotonic()
            for number in range(round(100 * self.per_s)):
                await asyncio.sleep(began_s + number / self.per_s - time.monotonic())
                topic = "bad" if self.hangs and number % 7 == 0 else "good"
                inserted_s[f"{topic} {number}"] = time.monotonic()
                await self.insert(installation, topic, 1, f"{topic} {number}")
            await asyncio.sleep(11)
            first_s = {json.loads(each.body): each.started for each in reversed(receiver.arrivals)}
        now_s = time.monotonic()
        waits_s = {at_s: first_s.get(job, now_s) - at_s for job, at_s in inserted_s.items() if "good" in job}
        later_s = max(each for at_s, each in waits_s.items() if at_s + each > began_s + 75)
        return {"wait_s": max(waits_s.values()), "later_s": later_s}
