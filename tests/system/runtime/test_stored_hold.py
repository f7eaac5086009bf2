"""A Retry-After delay is stored, so it survives a restart. It applies only to the server that requested it."""

import signal

import pytest
from aiohttp import web

from tests.support.queries import until
from tests.support.receiver import Receiver, accept

INSERT = "INSERT INTO outbox.job (topic, destination, payload) SELECT 't', %s, '{}' FROM generate_series(1, %s)"
IS_STORED = "SELECT EXISTS (SELECT FROM outbox.replica WHERE state -> 'shop' ->> 'breaker' = 'held')"
LATER_JOBS_ARE_DONE = "SELECT count(*) = 5 FROM outbox.job WHERE destination = 'shop' AND status = 'done'"


def configure(installation, receiver, shop=None, **retry):
    destinations = {"shop": {"url": (shop or receiver).url("/shop"), "retry": retry}, "fine": {"url": receiver.url()}}
    installation.configure(destinations)


@pytest.fixture
async def held(request, installation, connection, receiver, mode):  # noqa: ARG001 - `mode` has side effects
    """A replica that received a one-hour Retry-After. Five more jobs are due, and the receiver would accept them."""

    async def busy(arrival):
        number = getattr(request, "param", 429) if arrival.path == "/shop" else 204
        return web.Response(status=number, headers={"Retry-After": "3600"})

    receiver.responder = busy
    # With such rare heartbeats, the test proves that the Retry-After is stored without waiting for one.
    installation.heartbeat_s = 3_600
    configure(installation, receiver)
    replica = await installation.start()
    await connection.execute(INSERT, ("shop", 1))
    await until(connection, IS_STORED)
    receiver.responder = accept
    await connection.execute(INSERT, ("shop", 5))
    return replica


async def requests_to_shop(connection, receiver):
    """Returns the number of requests to `shop`, after a job for another destination proves that claims are running."""
    await connection.execute(INSERT, ("fine", 1))
    await until(connection, "SELECT bool_and(status = 'done') FROM outbox.job WHERE destination = 'fine'")
    await until(connection, "SELECT NOT EXISTS (SELECT FROM outbox.job WHERE status = 'running')")
    return sum(each.path == "/shop" for each in receiver.arrivals)


@pytest.mark.parametrize("ending", [signal.SIGTERM, signal.SIGKILL])
async def test_retry_after_delay_survives_a_replica_restart(held, installation, connection, receiver, ending):
    await until(connection, "SELECT NOT EXISTS (SELECT FROM outbox.job WHERE status = 'running')")
    held.signal(ending)
    await held.ended()
    await installation.start("two")
    assert await requests_to_shop(connection, receiver) == 1


@pytest.mark.parametrize("held", [403], indirect=True)
async def test_new_replica_respects_a_retry_after_header_that_another_replica_received(
    held, installation, connection, receiver
):
    await installation.start("two")
    await held.stop()
    assert await requests_to_shop(connection, receiver) == 1


async def test_resume_now_command_clears_a_stored_retry_after_delay(held, installation, connection):
    await held.stop()
    await installation.succeed("resume", "--now", "shop")
    await installation.start("two")
    await until(connection, LATER_JOBS_ARE_DONE)


async def test_lowering_retry_after_cap_s_shortens_a_stored_retry_after_delay(held, installation, connection, receiver):
    await held.stop()
    configure(installation, receiver, retry_after_cap_s=1)
    await installation.start("two")
    await until(connection, LATER_JOBS_ARE_DONE)


@pytest.mark.parametrize("how", ["restart", "reload"])
async def test_retry_after_delay_is_dropped_when_the_destination_moves_to_another_server(
    held, installation, connection, receiver, how
):
    async with Receiver() as new:
        configure(installation, receiver, new)
        if how == "reload":
            held.signal(signal.SIGHUP)
        else:
            await held.stop()
            await installation.start("two")
        await until(connection, LATER_JOBS_ARE_DONE)
