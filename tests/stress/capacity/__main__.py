"""`make capacity`: flow control against real receivers, with default settings.

A *share* is the deliveries of 45 s, divided by what the receiver can take in that time. The backlog is inserted while
the replicas run, so the time in which they learn the limit counts; for gunicorn, the first minute is left out. For a
large receiver, the capacity is what the replica's slots can deliver. A *wait* is the longest time from the INSERT of a
good job to its delivery. The exit code is 1 if a limit is missed.

Most cases mostly wait, so several run at a time. A case with many deliveries a second runs alone: beside others its
receiver would answer late, and so have less capacity than its share is divided by.
"""

import argparse
import asyncio
import itertools
import json
import math
import random
import sys
import time
from dataclasses import dataclass
from functools import partial

from aiohttp import web

from relay.local.sandbox import Sandbox
from tests.stress.capacity import receivers
from tests.stress.capacity.site import site
from tests.support.postgres import Postgres
from tests.support.receiver import Receiver

_AT_ONCE = 5
_ALONE_FROM_PER_S = 50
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


@dataclass
class Share:
    """A backlog for a receiver that takes `per_s` jobs a second."""

    name: str
    receiver: object
    per_s: float
    mode: str = "destination"
    replicas: int = 1
    from_s: int = 0
    for_s: int = 45
    least: float = 0.7

    async def measure(self, open_site, folder):
        async with self.receiver(folder) as url, open_site(self.mode, url) as it, it.served(self.replicas):
            until_s = self.from_s + self.for_s
            await it.insert("good", round(self.per_s * (until_s + 30)) + 500)
            await asyncio.sleep(until_s + 4)
            done, failed = await it.row(_MEASURED, self.from_s, until_s)
        share = done / self.per_s / self.for_s
        return {
            "share": round(share, 2),
            "refused": round(failed / max(1, done + failed), 2),
            "ok": share >= self.least,
        }


@dataclass
class Wait:
    """Good jobs for a receiver that answers the `bad` ones with `status`. With `every_s`, bad ones keep coming."""

    name: str
    bad: int
    most_s: float
    mode: str = "destination"
    replicas: int = 1
    status: int = 500
    every_s: float = 0.0
    after_s: float = 0.0

    async def measure(self, open_site, _folder):
        async def answer(arrival):
            return web.Response(status=204 if b"good" in arrival.body else self.status)

        async with Receiver(answer) as receiver, open_site(self.mode, receiver.url()) as it, it.served(self.replicas):
            await it.insert("bad", self.bad)
            waits_s = []
            for _ in range(3 if self.every_s else 1):
                until_s = time.monotonic() + self.after_s
                while (left_s := until_s - time.monotonic()) > 0:
                    await it.insert("bad", int(self.every_s > 0))
                    await asyncio.sleep(self.every_s or left_s)
                await it.insert("good", 3)
                waits_s.append(await self._waited_s(it))
        return {"wait_s": round(max(waits_s), 1), "requests": len(receiver.arrivals), "ok": max(waits_s) <= self.most_s}

    async def _waited_s(self, it):
        while True:
            left, waited_s = await it.row(_WAIT)
            if not left or waited_s > self.most_s + 10:
                return waited_s
            await asyncio.sleep(0.5)


@dataclass
class Steady:
    """Steady traffic for 100 s at a receiver without a limit, whose answers take 0.1 s apart from its `trouble`.

    The wait is that of a good job for its first attempt. `later_s` is the longest from 15 s after the slow spell.
    """

    trouble: str
    mode: str = "destination"
    replicas: int = 1
    per_s: float = 5.0

    @property
    def name(self):
        return f"steady, {self.trouble}"

    async def measure(self, open_site, _folder):
        rng, inserted_s, began_s = random.Random(1), {}, math.inf

        async def answer(arrival):
            if "502" in self.trouble and rng.random() < 1 / 3:
                return web.Response(status=502)
            is_slow = "8 s" in self.trouble and 20 < arrival.started - began_s < 60
            await asyncio.sleep(16 if b"bad" in arrival.body else 8 if is_slow else 0.1)
            return web.Response(status=204)

        async with Receiver(answer) as receiver, open_site(self.mode, receiver.url()) as it, it.served(self.replicas):
            began_s = time.monotonic()
            for number in range(round(100 * self.per_s)):
                await asyncio.sleep(began_s + number / self.per_s - time.monotonic())
                topic = "bad" if "hangs" in self.trouble and number % 7 == 0 else "good"
                inserted_s[f"{topic} {number}"] = time.monotonic()
                await it.insert(topic, 1, f"{topic} {number}")
            await asyncio.sleep(11)
            first_s = {json.loads(each.body): each.started for each in reversed(receiver.arrivals)}
        now_s = time.monotonic()
        waits_s = {at_s: first_s.get(job, now_s) - at_s for job, at_s in inserted_s.items() if "good" in job}
        wait_s = max(waits_s.values())
        later_s = max(each for at_s, each in waits_s.items() if at_s + each > began_s + 75)
        is_ok = wait_s <= 10 and ("8 s" not in self.trouble or later_s <= 5)
        return {"wait_s": round(wait_s, 1), "later_s": round(later_s, 1), "ok": is_ok}


def _cases():
    small = [("limit_conn", receivers.limit_conn, 80), ("limit_req", receivers.limit_req, 20)]
    ways = [("destination", 1), ("destination", 2), ("destination", 3), ("endpoint", 2), ("runs", 1)]
    for mode, replicas in ways:
        yield Share("gunicorn", receivers.gunicorn, 4, mode, replicas, from_s=60)
    for (name, receiver, per_s), retry_after, way in itertools.product(small, (False, True), ways):
        yield Share(f"{name}{' Retry-After' * retry_after}", partial(receiver, retry_after=retry_after), per_s, *way)
    yield Share("always 6 s", partial(receivers.large, takes_s=6), 64 / 6, from_s=3, for_s=48, least=0.9)
    for status in (500, 503):
        flaky = partial(receivers.large, takes_s=0.5, failing=0.05, status=status)
        yield Share(f"1 in 20 gets {status}", flaky, 64 / 0.5, least=0.9)
    for mode in ("destination", "endpoint", "runs"):
        yield Wait("behind 100 bad", 100, 15 + 0.2 * 100, mode)
        yield Wait("a bad one every 2 s", 10, 15, mode, every_s=2, after_s=30)
        yield Wait("behind 100 retries", 100, 10, mode, after_s=90)
        yield Wait("behind 10,000 bad", 10_000, 15 + 0.2 * 100, mode)
    yield Wait("behind 100 with 404", 100, 15 + 0.2 * 100, "endpoint", status=404)
    for mode, status in (("destination", 502), ("destination", 503), ("endpoint", 502), ("runs", 502)):
        yield Wait(f"behind 100 with {status}", 100, 15 + 0.2 * 100, mode, status=status)
    troubles = ("a topic hangs", "a third gets 502", "8 s for 40 s")
    for trouble in (*troubles, ", ".join(troubles)):
        yield Steady(trouble, replicas=2 if "," in trouble else 1)
        # An endpoint has a quarter of the slots, which the requests that hang must not fill.
        yield Steady(trouble, "endpoint", 2 if "," in trouble else 1, per_s=1.25)


def _title(case):
    return f"{case.name}, {case.mode}, {case.replicas}"


async def _measure(only):
    room, numbers = asyncio.Semaphore(_AT_ONCE), itertools.count()

    async def one(case):
        async with room:
            folder = sandbox.path / f"case{next(numbers)}"
            folder.mkdir()
            dsn = postgres.create_database(folder.name)
            found = await case.measure(partial(site, sandbox, folder, dsn), folder)
        print(f"{_title(case):48}", *(f"{key} {value}" for key, value in found.items()), sep="  ", flush=True)
        return _title(case), found

    with Sandbox() as sandbox, Postgres(sandbox, options={"max_connections": "200", "fsync": "off"}) as postgres:
        chosen = [case for case in _cases() if any(each in _title(case) for each in only.split("|"))]
        busy = [case for case in chosen if isinstance(case, Share) and case.per_s >= _ALONE_FROM_PER_S]
        together = await asyncio.gather(*(one(case) for case in chosen if case not in busy))
        return dict(together + [await one(case) for case in busy])


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", default="", help="only the cases whose title has this text, or one of a|b")
    parser.add_argument("--json", action="store_true", help="print the figures as JSON in the last line")
    arguments = parser.parse_args()
    figures = asyncio.run(_measure(arguments.only))
    if arguments.json:
        print(json.dumps(figures))
    return 0 if figures and all(each["ok"] for each in figures.values()) else 1


if __name__ == "__main__":
    sys.exit(main())
