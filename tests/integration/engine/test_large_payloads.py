"""A large payload is loaded when its attempt starts, and its receiver gets the right bytes even if it is evicted."""

import asyncio
import contextlib
import json
import random
import socket
import sys
import time
from types import SimpleNamespace

import pytest

from relay.engine.claim.store import ClaimStore
from relay.engine.deliver.payload_loader import PayloadLoader
from relay.engine.deliver.recheck import Rechecker
from relay.engine.dispatch.queue import DestinationQueue
from relay.engine.fleet.state import build_state
from relay.engine.lease_owner import LeaseOwner
from relay.engine.loops import Loop
from relay.engine.payload_cache import PayloadCache
from relay.http.sender import Sender
from relay.model.destination import Destination, HttpxAuth, RequestTemplate, StaticAuth
from relay.rules.matching.filter_syntax import parse_filter
from relay.rules.requests.body_syntax import parse_body
from tests.support.clock import skip_time
from tests.support.engine.jobs import ranges
from tests.support.engine.standalone import new_deliverer
from tests.support.sink import RESPONSE, header
from tests.support.waiting import eventually

__all__ = ["skip_time"]  # a fixture

MIB = 1 << 20
PAYLOAD = json.dumps({"kind": "large", "text": random.Random(1).randbytes(450_000).hex()})
TEMPLATE = RequestTemplate("*", body=parse_body({"event": "{$}"}))
DOUBLING_TEMPLATE = RequestTemplate("*", body=parse_body(["{$}", "{$}"]))
SETTINGS = {
    "plain": {},
    "bearer token": {"auth": StaticAuth("Bearer", "token")},
    "template": {"requests": (TEMPLATE,)},
}


class Stage:
    """A replica with a cache of 4 MiB, and a receiver that reads each request's headers and then waits for the test."""

    def __init__(self, database, jobs, sender):
        self.jobs, self.cache, self.requests = jobs, PayloadCache(4 * MIB), asyncio.Queue()
        self.store = ClaimStore(LeaseOwner(database, "first", 60.0, payloads=self.cache))
        self.loader = PayloadLoader(database, self.cache, wake=self.wake)
        self.loop = Loop("load", self.loader.step, random.Random(1))
        group = SimpleNamespace(confirm_settings=lambda *_: True, finds_old_jobs=lambda: True)
        self.rechecker = Rechecker(database, group_for=lambda _name: group, wake=lambda: self.recheck_loop.wake())  # noqa: PLW0108
        self.recheck_loop = Loop("recheck", self.rechecker.step, random.Random(1))
        self.sender, self.port = sender, 0
        self.writers = []

    def wake(self):
        self.loop.wake()

    async def serve(self, reader, writer):
        self.writers.append(writer)
        self.requests.put_nowait(((await reader.readuntil(b"\r\n\r\n")).lower(), reader, writer))

    async def claim(self, name="a"):
        await self.jobs.add(destination=name, payload=PAYLOAD)
        [job] = (await self.store.claim(ranges(name))).jobs
        assert job.payload.is_deferred
        return job

    def deliver(self, job, remaining_s=lambda _job: 600.0, deadline_s=60, **settings):
        destination = Destination(job.destination, f"http://127.0.0.1:{self.port}/", deadline_s=deadline_s, **settings)
        deliverer = new_deliverer(
            self.sender.send, loader=self.loader, rechecker=self.rechecker, remaining_s=remaining_s
        )
        return asyncio.create_task(deliverer.deliver(job, destination))

    async def evict(self, job):
        """Requests all the memory until the job's payload is evicted, and checks that nothing else refers to it."""
        data = job.payload.data
        await eventually(lambda: self.cache.try_reserve(3 * MIB), "the eviction")
        self.cache.release(3 * MIB)
        unshared = object()
        assert sys.getrefcount(data) == sys.getrefcount(unshared)


@pytest.fixture
async def stage(store, jobs):
    listener = socket.create_server(("127.0.0.1", 0))
    # With a small window, an upload stalls while the receiver does not read.
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65_536)
    async with Sender() as sender, asyncio.timeout(60):
        made = Stage(store.database, jobs, sender)
        made.port = listener.getsockname()[1]
        loops = asyncio.gather(made.loop.run(), made.recheck_loop.run())
        with contextlib.closing(await asyncio.start_server(made.serve, sock=listener)):
            yield made
        for writer in made.writers:
            writer.transport.abort()
        made.loop.stop()
        made.recheck_loop.stop()
        await loops
    assert made.cache.in_use == 0


async def read_body(head, reader):
    return await reader.readexactly(int(header(head, b"content-length")))


async def outcome(attempt):
    settlement = (await attempt).settlement
    return settlement.status, settlement.counts_as_attempt


@pytest.mark.parametrize("name", SETTINGS)
async def test_upload_that_stalls_gives_up_its_payload_and_later_arrives_intact(stage, name):
    job = await stage.claim()
    attempt = stage.deliver(job, **SETTINGS[name])
    head, reader, writer = await stage.requests.get()
    await stage.evict(job)

    body = await read_body(head, reader)
    writer.write(RESPONSE)

    assert body.decode() == (f'{{"event":{PAYLOAD}}}' if name == "template" else PAYLOAD)
    assert await outcome(attempt) == ("done", True)
    writer.close()


@pytest.mark.parametrize("name", SETTINGS)
async def test_payload_is_freed_while_the_response_is_pending(stage, name):
    attempt = stage.deliver(await stage.claim(), **SETTINGS[name])
    head, reader, writer = await stage.requests.get()
    await read_body(head, reader)
    assert stage.cache.in_use == 0
    writer.write(RESPONSE)
    await attempt
    writer.close()


@pytest.mark.parametrize("settings", [{}, {"auth": HttpxAuth()}], ids=["plain", "httpx"])
async def test_rendered_body_is_counted_at_its_own_size(stage, settings):
    attempt = stage.deliver(await stage.claim(), requests=(DOUBLING_TEMPLATE,), **settings)
    head, _, writer = await stage.requests.get()
    assert stage.cache.in_use == int(header(head, b"content-length"))
    writer.transport.abort()
    await attempt


async def test_body_that_does_not_fit_is_rendered_again_and_arrives_intact(stage):
    job = await stage.claim()
    other_bytes = 3 * MIB - job.payload.size
    assert stage.cache.try_reserve(other_bytes)
    attempt = stage.deliver(job, requests=(RequestTemplate("*", body=parse_body(["{$}"] * 3)),))
    head, reader, writer = await stage.requests.get()
    assert job.payload.evictions == 1
    assert await read_body(head, reader) == f"[{PAYLOAD},{PAYLOAD},{PAYLOAD}]".encode()
    writer.write(RESPONSE)
    assert await outcome(attempt) == ("done", True)
    stage.cache.release(other_bytes)
    writer.close()


@pytest.mark.parametrize(
    "change",
    ["claims = claims + 1", "payload = replace(payload::text, 'large', 'other')::json"],
    ids=["lost lease", "changed payload"],
)
async def test_upload_is_aborted_without_using_an_attempt_if_its_payload_is_gone(stage, change):
    job = await stage.claim()
    attempt = stage.deliver(job)
    head, reader, writer = await stage.requests.get()
    # The row changes first, because an upload that has not stalled yet would reload an evicted payload immediately.
    await stage.jobs.change(job.id, change)
    await stage.evict(job)

    with pytest.raises((ConnectionResetError, asyncio.IncompleteReadError)):
        await read_body(head, reader)

    assert await outcome(attempt) == ("pending", False)
    writer.close()


async def test_job_that_was_erased_before_the_load_is_not_sent(stage):
    job = await stage.claim()
    await stage.jobs.forget(job.id)
    await stage.jobs.change(job.id, "status = 'discarded', holds_lane = false, finished_at = now()")
    await stage.jobs.change(job.id, "payload = NULL, body = '', content_type = 'text/plain'")
    assert await outcome(stage.deliver(job)) == ("pending", False)
    assert stage.requests.empty()


async def test_load_that_takes_too_long_uses_no_attempt(stage, monkeypatch):
    monkeypatch.setattr("relay.engine.deliver.attempt.MAX_WAIT_S", 0.05)
    job = await stage.claim()
    async with stage.jobs.connection.transaction():
        await stage.jobs.connection.execute("LOCK TABLE outbox.job")
        assert await outcome(stage.deliver(job)) == ("pending", False)
    assert stage.requests.empty()


async def test_failed_load_is_tried_again(stage):
    job = await stage.claim()
    async with stage.jobs.connection.transaction():
        await stage.jobs.connection.execute("LOCK TABLE outbox.job")
        attempt = stage.deliver(job)
        await eventually(lambda: stage.loop.failure, "the lock timeout")
    head, reader, writer = await stage.requests.get()
    assert await read_body(head, reader) == PAYLOAD.encode()
    writer.write(RESPONSE)
    assert await outcome(attempt) == ("done", True)
    writer.close()


async def test_request_is_not_sent_if_the_load_used_up_the_lease(stage):
    remaining_s = iter([600.0, 10.0])
    attempt = stage.deliver(await stage.claim(), remaining_s=lambda _job: next(remaining_s))
    assert await outcome(attempt) == ("pending", False)
    assert stage.requests.empty()


async def test_upload_works_on_a_python_that_was_built_with_old_kernel_headers(stage, monkeypatch):
    monkeypatch.delattr(socket, "TCP_NOTSENT_LOWAT", raising=False)
    attempt = stage.deliver(await stage.claim())
    head, reader, writer = await stage.requests.get()
    await read_body(head, reader)
    writer.write(RESPONSE)
    assert await outcome(attempt) == ("done", True)
    writer.close()


async def starve(stage, **settings):
    """Starts an upload, and lets it wait for memory after an eviction. Returns the attempt, the read and the writer."""
    job = await stage.claim()
    attempt = stage.deliver(job, **settings)
    head, reader, writer = await stage.requests.get()
    await stage.evict(job)
    assert stage.cache.try_reserve(3 * MIB)
    reading = asyncio.create_task(read_body(head, reader))
    await eventually(lambda: job.payload.has_waited, "the reload")
    return attempt, reading, writer


@pytest.mark.parametrize(
    "settings",
    [{"deadline_s": 20}, {"deadline_s": 54, "remaining_s": lambda _job: 60.0}],
    ids=["beyond the deadline", "beyond the lease's spare time"],
)
async def test_upload_continues_after_a_long_wait_for_its_payload(stage, skip_time, settings):
    attempt, reading, writer = await starve(stage, **settings)
    skip_time(21)
    await asyncio.sleep(0.01)  # lets any timer that is now due run
    stage.cache.release(3 * MIB)

    assert await reading == PAYLOAD.encode()
    writer.write(RESPONSE)
    assert await outcome(attempt) == ("done", True)
    writer.close()


async def test_wait_for_an_evicted_payload_ends_before_the_lease(stage, skip_time):
    attempt, reading, writer = await starve(stage, deadline_s=20, remaining_s=lambda _job: 30.0)
    skip_time(26)
    assert await outcome(attempt) == ("pending", False)
    await asyncio.gather(reading, return_exceptions=True)
    stage.cache.release(3 * MIB)
    writer.close()


async def test_receiver_that_times_out_while_the_payload_is_loading_costs_no_attempt(stage, skip_time):
    attempt, reading, writer = await starve(stage)
    skip_time(5)
    writer.write(b"HTTP/1.1 408 Request Timeout\r\nContent-Length: 0\r\n\r\n")
    stage.cache.release(3 * MIB)
    assert await outcome(attempt) == ("pending", False)
    await asyncio.gather(reading, return_exceptions=True)
    writer.close()


async def test_receiver_that_drops_an_upload_after_a_reload_fails_the_attempt(stage, skip_time):
    attempt, reading, writer = await starve(stage)
    skip_time(5)
    stage.cache.release(3 * MIB)
    await reading
    writer.transport.abort()
    assert await outcome(attempt) == ("pending", True)


@pytest.mark.parametrize(("names", "holding"), [("aaaa", 1), ("acde", 2)])
async def test_hung_httpx_destinations_keep_their_payloads_but_leave_room_for_others(stage, names, holding):
    *hung, healthy = [await stage.claim(name) for name in names + "b"]
    attempts = [stage.deliver(job, auth=HttpxAuth()) for job in hung]
    writers = [(await stage.requests.get())[2] for _ in range(holding)]
    attempts.append(stage.deliver(healthy))
    head, reader, writer = await stage.requests.get()

    assert (int(header(head, b"relay-sequence")), await read_body(head, reader)) == (healthy.id, PAYLOAD.encode())
    assert stage.cache.in_use == holding * len(PAYLOAD)

    await asyncio.wait(attempts[holding:-1])
    for each in writer, *writers:
        each.transport.abort()
    await asyncio.wait(attempts)


async def test_httpx_job_is_released_if_its_destination_keeps_too_much_memory(stage):
    first, second = await stage.claim(), await stage.claim()
    hung = stage.deliver(first, auth=HttpxAuth())
    *_, writer = await stage.requests.get()

    queue = DestinationQueue(Destination("a", "http://127.0.0.1/"))
    queue.start(first, 0.0)
    result = await asyncio.wait_for(stage.deliver(queue.start(second, 0.0), auth=HttpxAuth()), 20)
    settlement = queue.finish(second, result, 0.0, 0.5)

    assert (settlement.status, settlement.counts_as_attempt) == ("pending", False)
    assert queue.capacity(0.0).jobs == 0
    assert build_state(queue, "", 0.0, 0.0).short_of is None

    writer.transport.abort()
    await hung


async def test_evicted_body_is_not_sent_if_its_destination_was_paused_meanwhile(stage, connection, skip_time):
    job = await stage.claim()
    job.checked_until_s = time.monotonic() + 5
    attempt = stage.deliver(job)
    head, reader, _ = await stage.requests.get()
    await stage.evict(job)
    await connection.execute(
        "INSERT INTO outbox.destination (name, paused_at, paused_why) VALUES ('a', now(), 'maintenance')"
        " ON CONFLICT (name) DO UPDATE SET paused_at = now(), paused_why = 'maintenance'"
    )
    skip_time(5)

    with pytest.raises((asyncio.IncompleteReadError, ConnectionResetError)):
        await read_body(head, reader)
    assert await outcome(attempt) == ("pending", False)


async def test_job_that_is_filtered_out_after_loading_uses_no_rate_token(stage):
    job, queue = await stage.claim(), DestinationQueue(Destination("a", "http://127.0.0.1/", rate_per_s=1))
    now_s = time.monotonic() + 1
    result = await stage.deliver(queue.start(job, now_s), filter=parse_filter({"path": "$.kind", "eq": "small"}))

    assert queue.finish(job, result, now_s, 0.5).status == "discarded"
    assert queue.capacity(now_s).jobs == 1


async def test_destinations_take_turns_to_load(stage):
    claimed = [await stage.claim(name) for name in "aaaaaaaab"]
    attempts = [stage.deliver(job) for job in claimed]
    requests = [await stage.requests.get() for _ in attempts]
    assert claimed[-1].id in [int(header(head, b"relay-sequence")) for head, _, _ in requests[:4]]
    for _, _, writer in requests:
        writer.transport.abort()
    await asyncio.wait(attempts)


async def test_destination_whose_job_waited_for_memory_reports_the_payload_limit(stage):
    job, queue = await stage.claim(), DestinationQueue(Destination("a", "http://127.0.0.1/"))
    assert stage.cache.try_reserve(3 * MIB)
    attempt = stage.deliver(queue.start(job, 0.0))
    await eventually(lambda: job.payload.has_waited, "the load")
    stage.cache.release(3 * MIB)
    (await stage.requests.get())[2].transport.abort()

    queue.finish(job, await attempt, 1.0, 0.0)
    queue.has_backlog = True

    assert [build_state(queue, "", now_s, 0.0).limit for now_s in (1.0, 600.0)] == ["payload", None]


async def test_filter_discards_a_job_after_its_payload_is_loaded(stage):
    result = await stage.deliver(await stage.claim(), filter=parse_filter({"path": "$.small", "exists": True}))
    assert (result.settlement.status, result.settlement.discard.reason) == ("discarded", "filtered")
    assert stage.requests.empty()
