"""A synchronous `auth_flow` may block, and then delays only its own destination."""

import asyncio
import contextvars
import gc
import sys
import threading

import pytest
from aiohttp import web

from relay.model.delivery import ErrorClass, RequestError
from relay.model.destination import HttpxAuth
from tests.support.clock import skip_time
from tests.support.queries import rows, until
from tests.support.receiver import OK, Receiver, raw_receiver
from tests.support.responders import never_respond
from tests.support.waiting import WAIT_TIMEOUT_S, eventually
from tests.system.credentials import flows

__all__ = ["skip_time"]  # a fixture

PLAIN = HttpxAuth(f"{flows.__name__}:Plain")
LATE = RequestError(ErrorClass.TOKEN, "httpx.auth had not finished at the deadline")
INSERT = "INSERT INTO outbox.job (topic, destination, payload) SELECT 't', %s, '{}' FROM generate_series(1, 3)"


@pytest.fixture
def start(sender, receiver, monkeypatch):
    """Returns a function that starts a delivery attempt with the given auth flow, as a task."""

    def run(flow, body=b"{}", to=receiver):
        monkeypatch.setattr(flows, "script", flow)
        return asyncio.create_task(sender.send(to.destination(auth=PLAIN), [], body))

    return run


def client_credentials(provider):
    arguments = {"token_url": provider.url(), "client_id": "shop", "client_secret": "hidden", "timeout": 3_600}
    return {"auth": "httpx_auth:OAuth2ClientCredentials", "arguments": arguments}


async def test_hung_token_provider_does_not_block_other_destinations_deadlines_or_shutdown(
    installation, receiver, connection
):
    async with Receiver(never_respond, cancels=True) as provider:
        shop = {"url": receiver.url(), "httpx": client_credentials(provider), "deadline_s": 1, "connect_timeout_s": 1}
        other = {"url": receiver.url(), "httpx": {"auth": f"{flows.__name__}:Keyed", "arguments": {"key": "k"}}}
        installation.configure({"shop": shop, "other": other})
        await connection.execute(INSERT, ["shop"])
        replica = await installation.start()
        await eventually(lambda: provider.arrivals)
        await connection.execute(INSERT, ["other"])
        await until(connection, "SELECT count(*) = 3 FROM outbox.job WHERE status = 'done'")
        await until(connection, "SELECT count(*) > 0 FROM outbox.attempt")
        assert await replica.stop() == 0
    assert await rows(connection, "SELECT DISTINCT error_class, detail FROM outbox.attempt") == [("token", LATE.detail)]
    left = await rows(connection, "SELECT status, attempts FROM outbox.job WHERE destination = 'shop'")
    assert left == [("pending", 0)] * 3


async def test_jobs_share_one_token_fetched_by_the_blocking_httpx_auth_package(installation, receiver, connection):
    async def grant(_arrival):
        return web.json_response({"access_token": "granted", "expires_in": 3_600})

    async with Receiver(grant) as provider:
        installation.configure({"shop": {"url": receiver.url(), "httpx": client_credentials(provider)}})
        await connection.execute(INSERT, ["shop"])
        await installation.succeed("run", "--until-idle")
    assert [each.headers["Authorization"] for each in receiver.arrivals] == ["Bearer granted"] * 3
    assert len(provider.arrivals) == 1


async def test_attempts_that_time_out_in_a_blocked_auth_flow_send_nothing_and_free_the_payload(
    start, receiver, skip_time
):
    def flow(request):
        begun.append(len(request.content))
        may_go_on.wait(WAIT_TIMEOUT_S)
        yield request

    def is_freed():
        gc.collect()
        return sys.getrefcount(body) == references

    begun, may_go_on, body = [], threading.Event(), bytes(1_000)
    references = sys.getrefcount(body)
    attempts = [start(flow, b"1"), start(flow, body)]
    await eventually(lambda: begun)
    skip_time(61)
    assert await asyncio.gather(*attempts) == [LATE, LATE]
    await eventually(is_freed)

    may_go_on.set()
    await start(flow, b"22")
    assert (begun, [each.body for each in receiver.arrivals]) == ([1, 2], [b"22"])


async def test_sent_attempt_finishes_before_queued_auth_flows_start(start, receiver, sender):
    def flow(request):
        turns.acquire(timeout=WAIT_TIMEOUT_S)
        yield request

    turns = threading.Semaphore(1)
    first, *others = [start(flow) for _ in range(3)]
    await eventually(lambda: sender.pool.idle)
    turns.release()
    assert (await first).status == 204
    assert len(receiver.arrivals) <= 2
    turns.release()
    await asyncio.gather(*others)


async def test_response_status_is_used_even_if_the_body_is_incomplete_at_the_deadline(start, skip_time):
    async def unfinished(connection):
        await connection.request()
        await connection.write(OK[:-1])
        skip_time(61)
        await connection.until_lost()

    def flow(request):
        yield request

    async with raw_receiver(unfinished) as receiver:
        assert (await start(flow, to=receiver)).status == 200


async def test_canceled_auth_flow_is_cleaned_up_in_its_own_thread_and_context(start, receiver):
    def flow(request):
        began_in.set(threading.current_thread())
        try:
            yield request
        finally:
            threads.extend([began_in.get(None), threading.current_thread()])

    threads, began_in = [], contextvars.ContextVar("began_in")
    receiver.responder = never_respond
    attempt = start(flow)
    await eventually(lambda: receiver.arrivals)
    attempt.cancel()
    await eventually(lambda: threads)
    assert threads[0] is threads[1] is not threading.current_thread()


@pytest.mark.parametrize("error", [LookupError, SystemExit, asyncio.CancelledError])
async def test_auth_flow_exception_fails_the_attempt_but_not_the_worker_thread(start, error):
    def flow(request):
        if not request.content:
            raise error
        yield request

    assert (await start(flow, b"")).detail == f"httpx.auth raised {error.__name__}"
    assert (await start(flow)).status == 204


async def test_auth_thread_of_a_removed_destination_exits_after_its_last_attempt(start, sender):
    def flow(request):
        threads.append(threading.current_thread())
        may_go_on.wait(WAIT_TIMEOUT_S)
        yield request

    threads, may_go_on = [], threading.Event()
    attempt = start(flow)
    await eventually(lambda: threads)
    sender.configure([])
    may_go_on.set()
    assert (await attempt).status == 204
    await eventually(lambda: not threads[0].is_alive())


async def test_built_in_httpx_auth_class_starts_no_thread(sender, receiver):
    before = set(threading.enumerate())
    basic = HttpxAuth("httpx:BasicAuth", '{"username": "shop", "password": "hidden"}')
    assert (await sender.send(receiver.destination(auth=basic), [], b"{}")).status == 204
    assert set(threading.enumerate()) <= before
