"""TLS handshakes are queued fairly, and time spent in the queue does not count against the receiver."""

import asyncio
import gc
import itertools
import ssl
import time
import weakref
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import replace
from pathlib import Path

import pytest

from relay.errors import ExpiredError, ShortageError, UnsentError
from relay.http.resources.cpu_wait import MAX_WAIT_S, CpuWait
from relay.http.sender import Sender
from relay.http.tls import handshake_rate, protocol
from relay.http.tls.handshake_rate import MAX_PER_ITERATION
from relay.model.delivery import AttemptResult, ErrorClass, RequestError, RequestResult, Response, Settlement
from relay.model.destination import Destination, EndpointContext, OAuth2, Tls
from tests.support import clock
from tests.support.certificate_authority import CertificateAuthority
from tests.support.engine.standalone import expiring, new_deliverer
from tests.support.handshakes import respond_and_close
from tests.support.receiver import HEADERS, Connection, Handler, keep_responding, raw_receiver
from tests.support.samples import traced_job
from tests.support.waiting import eventually

# The tests advance the clock by `WAIT_S`. A real stall can then last about 15 s before a request reaches its deadline
# or `MAX_WAIT_S`.
DEADLINE_S, WAIT_S = 15.0, 16.0
NEVER_S = 1e6

skip_time = clock.skip_time


class TlsReceiver:
    """A TLS receiver whose `handler` a test can replace."""

    def __init__(self, authority: CertificateAuthority) -> None:
        self.tls = Tls(ca_file=authority.file)
        self.handler: Handler = respond_and_close

    def destination(self, name: str = "shop", **settings: object) -> Destination:
        usual = {"url": f"https://127.0.0.1:{self.receiver.port}/", "tls": self.tls, "deadline_s": 60.0}
        return replace(self.receiver.destination(**usual | {"connect_timeout_s": 60.0} | settings), name=name)


@pytest.fixture
def _never_late() -> None:
    """Overrides the fixture in conftest.py, so that late handshake detection stays enabled in this file."""


@pytest.fixture
def _unlimited_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    """On a busy machine, the last of 100 requests can be queued for longer than `MAX_WAIT_S`."""
    monkeypatch.setattr(CpuWait, "remaining_s", NEVER_S)


@pytest.fixture
async def site(tmp_path: Path) -> AsyncIterator[TlsReceiver]:
    authority = CertificateAuthority(tmp_path)
    site = TlsReceiver(authority)
    async with raw_receiver(lambda connection: site.handler(connection), tls=authority.server("127.0.0.1")) as receiver:  # noqa: PLW0108 - it may be replaced
        site.receiver = receiver
        yield site


@pytest.fixture
def slow(monkeypatch: pytest.MonkeyPatch, site: TlsReceiver) -> Callable:
    """Returns a factory for senders that admit one connection every `cost_s` seconds and have used up their burst."""

    async def make(cost_s: float) -> Sender:
        monkeypatch.setattr(handshake_rate, "_INITIAL_COST_S", cost_s)
        monkeypatch.setattr(handshake_rate, "_WEIGHT", 0.0)
        sender = Sender()
        for _ in range(MAX_PER_ITERATION):
            await sender.handshakes.wait_for_admission(asyncio.Future(), CpuWait(site.destination()))
        return sender

    return make


def post(sender: Sender, destination: Destination) -> asyncio.Task[RequestResult]:
    return asyncio.create_task(sender.send(destination, [*HEADERS, ("Authorization", "")], b"{}"))


async def until_queued(sender: Sender, requests: int) -> None:
    await eventually(lambda: sender.handshakes.waiting >= requests, within_s=30, every_s=0)


async def after_a_wait[T](sender: Sender, request: Awaitable[T], skip_time: Callable) -> T:
    """Waits until the request is queued, advances the clock by `WAIT_S`, and returns the request's result."""
    waiting = asyncio.ensure_future(request)
    await until_queued(sender, 1)
    skip_time(WAIT_S)
    return await waiting


def is_under_way(wait: CpuWait) -> bool:
    before_s = wait.spent_s
    return wait.spent_s > before_s


def occupy(sender: Sender, owner: str, seconds: float) -> None:
    """Queues handshake steps that keep the CPU busy for a total of `seconds`."""

    def compute() -> None:
        until_s = time.monotonic() + 0.01
        while time.monotonic() < until_s:
            pass

    for _ in range(round(seconds / 0.01)):
        sender.handshakes.run(owner, lambda: compute())  # noqa: PLW0108 - the queue needs distinct callables


@pytest.mark.slow
@pytest.mark.usefixtures("_unlimited_wait")
async def test_event_loop_iteration_completes_a_limited_number_of_handshakes(sender: Sender, site: TlsReceiver) -> None:
    requests, counts = asyncio.gather(*(post(sender, site.destination()) for _ in range(100))), [0]
    while not requests.done():
        counts.append(sender.handshakes.full + sender.handshakes.resumed)
        await asyncio.sleep(0)
    assert all(isinstance(each, Response) for each in await requests)
    assert counts[-1] == 100
    assert max(after - before for before, after in itertools.pairwise(counts)) <= MAX_PER_ITERATION


@pytest.mark.slow
@pytest.mark.usefixtures("_unlimited_wait")
async def test_single_handshake_of_one_tenant_overtakes_the_backlog_of_another_tenant(
    sender: Sender, site: TlsReceiver
) -> None:
    busy = [post(sender, site.destination(f"ep.{n}", endpoint_context=EndpointContext("busy", 1))) for n in range(100)]
    await until_queued(sender, 90)
    assert isinstance(
        await post(sender, site.destination("ep.quiet", endpoint_context=EndpointContext("quiet", 1))), Response
    )
    assert sum(each.done() for each in busy) < 50
    await asyncio.gather(*busy)


async def test_request_queued_for_a_handshake_opens_no_connection(slow: Callable, site: TlsReceiver) -> None:
    async with await slow(NEVER_S) as sender:
        request = post(sender, site.destination())
        await until_queued(sender, 1)
        request.cancel()
        await asyncio.wait([request])
        assert (site.receiver.connections, sender.handshakes.waiting, sender.pool.busy) == ([], 0, 0)


async def test_wait_for_handshake_admission_does_not_count_toward_timeouts(
    slow: Callable, site: TlsReceiver, skip_time
) -> None:
    async with await slow(WAIT_S) as sender:
        destination = site.destination(deadline_s=DEADLINE_S, connect_timeout_s=DEADLINE_S)
        assert isinstance(await after_a_wait(sender, post(sender, destination), skip_time), Response)


async def test_wait_between_handshake_steps_does_not_count_toward_timeouts(
    sender: Sender, site: TlsReceiver, skip_time
) -> None:
    destination = site.destination(deadline_s=DEADLINE_S, connect_timeout_s=DEADLINE_S)
    wait = CpuWait(destination)
    request = asyncio.create_task(sender.send(destination, [*HEADERS, ("Authorization", "")], b"{}", wait=wait))
    while not (request.done() or is_under_way(wait)):
        for _ in range(2 * MAX_PER_ITERATION):
            sender.handshakes.run("shop", lambda: None)
        await asyncio.sleep(0)
    skip_time(WAIT_S)
    assert isinstance(await request, Response)
    assert wait.spent_s > DEADLINE_S


async def test_handshake_wait_of_an_oauth2_token_request_does_not_count_toward_the_deadline(
    slow: Callable, site: TlsReceiver, skip_time
):
    async with await slow(WAIT_S) as sender, raw_receiver(keep_responding) as plain:
        oauth2 = OAuth2(site.destination().url, "id", "secret")
        destination = plain.destination(auth=oauth2, tls=site.tls, deadline_s=DEADLINE_S)
        assert isinstance(await after_a_wait(sender, post(sender, destination), skip_time), Response)


async def test_connect_timeout_still_applies_after_a_wait_for_handshake_admission(
    slow: Callable, site: TlsReceiver
) -> None:
    async with await slow(0.6) as sender, raw_receiver(Connection.until_lost) as silent:
        destination = site.destination(url=f"https://127.0.0.1:{silent.port}/", connect_timeout_s=0.1)
        result = await post(sender, destination)
    assert result == RequestError(ErrorClass.CONNECT, "timed out after 0.1 s while connecting (DNS, TCP, TLS)")


async def test_reset_during_a_handshake_that_the_replica_delayed_is_reported_as_a_cpu_shortage(
    sender: Sender, site: TlsReceiver
) -> None:
    async def give_up(connection: Connection) -> None:
        connection.reset()

    async with raw_receiver(give_up) as impatient:
        occupy(sender, "shop", 0.4)
        with pytest.raises(ShortageError, match="CPU time"):
            await post(sender, site.destination(url=f"https://127.0.0.1:{impatient.port}/"))


async def test_hung_receiver_is_a_connect_error_even_if_the_handshake_was_locally_delayed(
    sender: Sender, site: TlsReceiver
) -> None:
    async with raw_receiver(Connection.until_lost) as silent:
        occupy(sender, "shop", 0.4)
        result = await post(sender, site.destination(url=f"https://127.0.0.1:{silent.port}/", connect_timeout_s=0.1))
    assert isinstance(result, RequestError)
    assert result.error_class is ErrorClass.CONNECT


async def test_peer_that_floods_a_queued_handshake_is_disconnected(
    sender: Sender, site: TlsReceiver, monkeypatch
) -> None:
    monkeypatch.setattr("relay.http.transport.LATE_HANDSHAKE_S", NEVER_S)

    async def flood(connection: Connection) -> None:
        await connection.write(bytes(2**20))
        await connection.until_lost()

    async with raw_receiver(flood) as flooding:
        occupy(sender, "shop", 0.3)
        result = await post(sender, site.destination(url=f"https://127.0.0.1:{flooding.port}/"))
    assert isinstance(result, RequestError)
    assert result.detail.endswith("failed: the peer has sent far more than a handshake needs")


async def test_connect_timeout_applies_to_a_handshake_sent_one_byte_at_a_time(
    sender: Sender, site: TlsReceiver
) -> None:
    record = b"\x16\x03\x03\x40\x00" + bytes(0x4000)

    async def drip(connection: Connection) -> None:
        for byte in record:
            await connection.write(bytes([byte]))
            await asyncio.sleep(0)

    async with raw_receiver(drip) as dripping:
        destination = site.destination(url=f"https://127.0.0.1:{dripping.port}/", connect_timeout_s=0.1)
        results = await asyncio.gather(*(post(sender, destination) for _ in range(8)))
    assert {each.detail for each in results} == {"timed out after 0.1 s while connecting (DNS, TCP, TLS)"}


async def test_job_is_released_before_its_handshake_wait_would_outlast_its_lease(
    slow: Callable, site: TlsReceiver
) -> None:
    destination, claimed = site.destination(), traced_job(1, None)
    async with await slow(NEVER_S) as sender:
        deliverer = new_deliverer(sender.send, remaining_s=lambda _job: destination.deadline_s + 4.1)
        result = await deliverer.deliver(claimed, destination)
    assert result == AttemptResult(Settlement(claimed, "pending", counts_as_attempt=False), "shortage")
    assert site.receiver.connections == []


async def test_handshake_wait_is_excluded_from_the_attempt_duration_and_lets_settlements_batch(
    slow, site: TlsReceiver, skip_time
):
    async with await slow(WAIT_S) as sender:
        began_s = time.monotonic()
        attempt = new_deliverer(sender.send).deliver(traced_job(1, None), site.destination())
        settlement = (await after_a_wait(sender, attempt, skip_time)).settlement
    assert settlement.duration_s + WAIT_S < time.monotonic() - began_s
    assert (settlement.status, settlement.linger_s) == ("done", 0.05)


async def test_stopping_the_handshake_queue_fails_queued_and_new_requests_as_unsent(
    slow: Callable, site: TlsReceiver
) -> None:
    async with await slow(NEVER_S) as sender:
        early = post(sender, site.destination())
        await until_queued(sender, 1)
        sender.handshakes.stop()
        for request in (early, post(sender, site.destination())):
            with pytest.raises(UnsentError):
                await request
        assert sender.handshakes.waiting == 0


async def test_request_that_waited_too_long_for_cpu_time_is_not_sent_after_its_handshake(
    sender: Sender, site: TlsReceiver
) -> None:
    wait, site.handler = CpuWait(site.destination()), Connection.until_lost
    wait.add(MAX_WAIT_S + 1)
    with pytest.raises(ShortageError, match="CPU time"):
        await sender.send(site.destination(), [*HEADERS, ("Authorization", "")], b"{}", wait=wait)
    assert (sender.handshakes.full, sender.pool.busy, len(sender.pool.idle)) == (1, 0, 0)


async def test_job_that_expires_during_the_handshake_is_not_sent(sender: Sender, site: TlsReceiver) -> None:
    expires_s = time.monotonic() + 0.1
    occupy(sender, "shop", 0.2)
    with pytest.raises(ExpiredError):
        await sender.send(site.destination(), [*HEADERS, ("Authorization", "")], b"{}", expiring(expires_s))
    assert (sender.pool.busy, len(sender.pool.idle)) == (0, 0)


@pytest.mark.usefixtures("_unlimited_wait")
async def test_requests_queued_for_a_handshake_reuse_connections_that_become_idle(
    monkeypatch, site: TlsReceiver
) -> None:
    monkeypatch.setattr(handshake_rate, "_INITIAL_COST_S", NEVER_S)
    monkeypatch.setattr(handshake_rate, "_WEIGHT", 0.0)
    site.handler = keep_responding
    async with Sender() as sender:
        results = await asyncio.gather(*(post(sender, site.destination()) for _ in range(100)))
    assert all(isinstance(each, Response) for each in results)
    assert len(site.receiver.connections) <= MAX_PER_ITERATION


async def test_closed_tls_connection_is_freed_without_the_garbage_collector(sender: Sender, site: TlsReceiver) -> None:
    site.handler = keep_responding
    await post(sender, site.destination())
    [connection] = sender.pool.idle
    assert isinstance(connection._transport, protocol.TlsProtocol)
    tls: weakref.ref[ssl.SSLObject] = weakref.ref(connection._transport._tls)
    del connection
    gc.disable()
    try:
        sender.pool.close_idle()
        await site.receiver.connections[0].lost.wait()
        assert tls() is None
    finally:
        gc.enable()
