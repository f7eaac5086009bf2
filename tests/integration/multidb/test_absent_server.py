"""Connecting to a database server that refuses connections or does not respond."""

import asyncio
import contextlib
import gc
import socket
import threading
from collections.abc import Iterator

import pytest
from psycopg import OperationalError
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from relay.database.connection.errors import UNAVAILABLE_ERRORS
from relay.database.connection.login import Connection, Login
from relay.database.connection.pool import Database
from relay.database.connection.probe import probe_database
from relay.errors import DatabaseUnavailableError
from relay.multidb.listing import read_list
from tests.support import clock, fake_dns
from tests.support.proxies.silencing import SilencingProxy
from tests.support.waiting import eventually

names, skip_time = fake_dns.names, clock.skip_time

# This is longer than any test runs, so a wait cannot end because of this timeout.
NEVER_S = 3_600
# The total connect timeout. The tests advance the clock past the unresponsive host's share of it.
LIMIT_S = 60


@pytest.fixture
def port() -> Iterator[socket.socket]:
    """A port that refuses connections until the test listens on it."""
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        bound.setblocking(False)  # noqa: FBT003 - it takes no keyword
        yield bound


@pytest.fixture(autouse=True)
def _no_collection() -> Iterator[None]:
    """Disables the garbage collector, so that tests fail if a socket is not closed explicitly."""
    gc.disable()
    yield
    gc.enable()


async def closed_by_client(accepted: socket.socket) -> None:
    """Returns when the client has closed the connection."""
    with accepted, contextlib.suppress(ConnectionResetError):
        while await asyncio.get_running_loop().sock_recv(accepted, 1024):
            pass


def dsn_of(port: socket.socket) -> str:
    return f"host=127.0.0.1 port={port.getsockname()[1]} user=relay dbname=absent"


async def test_refused_connection_error_reaches_callers_without_log_noise_or_leftover_waiters(
    port: socket.socket, caplog: pytest.LogCaptureFixture
) -> None:
    async with Database(dsn_of(port), name="absent", connect_timeout_s=0.2) as pool:
        errors = await asyncio.gather(*(pool.transact(("now", {})) for _ in range(50)), return_exceptions=True)
        while not any("Connection refused" in str(each) for each in errors):
            errors = await asyncio.gather(pool.transact(("now", {})), return_exceptions=True)
        assert all(isinstance(each, UNAVAILABLE_ERRORS) for each in errors)
        assert pool.pool_stats()["requests_waiting"] == 0
        assert pool.pool_stats()["connections_num"] < 25
    assert not [each for each in caplog.records if each.name.startswith("psycopg")]


async def test_closing_the_pool_aborts_a_connection_attempt_to_an_unresponsive_server(port: socket.socket) -> None:
    loop, before = asyncio.get_running_loop(), asyncio.all_tasks()
    port.listen()
    async with asyncio.timeout(30):
        async with Database(dsn_of(port), name="absent", connect_timeout_s=NEVER_S) as pool:
            borrower = asyncio.create_task(pool.transact(("now", {})))
            accepted, _ = await loop.sock_accept(port)
        with pytest.raises(UNAVAILABLE_ERRORS):
            await borrower
        assert asyncio.all_tasks() <= before
        await closed_by_client(accepted)


async def test_timed_out_connection_attempt_closes_its_socket(port: socket.socket) -> None:
    port.listen()
    async with asyncio.timeout(20), Database(dsn_of(port), name="absent", connect_timeout_s=2):
        accepted, _ = await asyncio.get_running_loop().sock_accept(port)
        await closed_by_client(accepted)


async def test_closing_the_pool_aborts_a_statement_on_an_unresponsive_server(database: str) -> None:
    async with SilencingProxy(int(str(conninfo_to_dict(database)["port"]))) as proxy, asyncio.timeout(30):
        lent = asyncio.Event()

        async def borrow() -> None:
            async with pool.transaction() as transaction:
                proxy.silence()
                lent.set()
                await transaction.fetch("now", {})

        dsn = make_conninfo(database, port=proxy.port)
        async with Database(dsn, name="absent", statement_timeout_s=NEVER_S) as pool:
            borrower = asyncio.create_task(borrow())
            await lent.wait()
        with pytest.raises(UNAVAILABLE_ERRORS):
            await borrower
        assert not [each for each in asyncio.all_tasks() if each.get_name().startswith("absent")]


def behind(port: socket.socket, database: str) -> str:
    """Returns a connection string with two hosts: first `port`, then the real server."""
    ports = f"{port.getsockname()[1]},{conninfo_to_dict(database)['port']}"
    return make_conninfo(database, host="127.0.0.1,127.0.0.1", port=ports, target_session_attrs="read-write")


async def through_pool(dsn: str) -> None:
    async with Database(dsn, name="absent", connect_timeout_s=LIMIT_S, stay_connected=False) as pool:
        await pool.transact(("now", {}))


@pytest.mark.parametrize(
    "use",
    [
        through_pool,
        lambda dsn: probe_database(dsn, timeout_s=LIMIT_S),
        lambda dsn: read_list(dsn, "SELECT 1", limit=1, timeout_s=LIMIT_S),
    ],
    ids=["pool", "probe", "list"],
)
async def test_unresponsive_first_host_leaves_time_to_connect_to_the_second(
    port: socket.socket, database: str, use, skip_time
):
    port.listen()
    using = asyncio.create_task(use(behind(port, database)))
    accepted, _ = await asyncio.get_running_loop().sock_accept(port)
    skip_time(LIMIT_S / 2)
    await using
    async with asyncio.timeout(20):
        await closed_by_client(accepted)


@pytest.mark.linux
async def test_unresponsive_first_dns_address_leaves_time_to_connect_to_the_second(database: str, names, skip_time):
    names["primary.test"] = ["127.0.0.2", "127.0.0.1"]
    with socket.create_server(("127.0.0.2", int(str(conninfo_to_dict(database)["port"])))) as silent:
        silent.setblocking(False)  # noqa: FBT003 - it takes no keyword
        probing = asyncio.create_task(probe_database(make_conninfo(database, host="primary.test"), timeout_s=LIMIT_S))
        with (await asyncio.get_running_loop().sock_accept(silent))[0]:
            skip_time(LIMIT_S / 2)
            assert await probing


@pytest.fixture
def hanging(names, monkeypatch: pytest.MonkeyPatch) -> Iterator[list[str]]:
    """Makes DNS lookups of `hanging.test` block until the test ends, and yields the list of blocked threads.

    `second.test` resolves to 127.0.0.1.
    """
    names["second.test"] = ["127.0.0.1"]
    asked, ended, resolve = [], threading.Event(), socket.getaddrinfo

    def getaddrinfo(host: str, *arguments, **hints):
        if host == "hanging.test":
            asked.append(threading.current_thread())
            ended.wait()
        return resolve(host, *arguments, **hints)

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    yield asked
    ended.set()
    for each in asked:
        each.join(1)


async def test_hanging_dns_lookup_uses_one_thread_and_leaves_time_for_the_second_host(database, hanging, skip_time):
    dsn = make_conninfo(database, host="hanging.test,second.test")
    probes = asyncio.gather(*(probe_database(dsn, timeout_s=LIMIT_S) for _ in range(8)))
    await eventually(lambda: hanging)
    skip_time(LIMIT_S / 2)
    assert all(await probes)
    # The lookup must run in a daemon thread, so that it cannot prevent the process from exiting.
    assert [each.daemon for each in hanging] == [True]


async def test_hanging_dns_lookup_of_the_second_host_does_not_delay_the_first(database: str, hanging) -> None:
    async with asyncio.timeout(20):
        assert await probe_database(make_conninfo(database, host="second.test,hanging.test"), timeout_s=NEVER_S)
    assert hanging == []


async def test_connection_attempt_fails_at_its_timeout_despite_a_hanging_dns_lookup(
    port: socket.socket, hanging, skip_time
) -> None:
    login = Login(make_conninfo(dsn_of(port), host="hanging.test,127.0.0.1"))
    attempt = asyncio.create_task(Connection.connect(login=login, timeout_s=LIMIT_S))
    await eventually(lambda: hanging)
    skip_time(LIMIT_S)
    async with asyncio.timeout(20):
        with pytest.raises(OperationalError, match=r"hanging.test.*no response.*127.0.0.1.*Connection refused"):
            await attempt


@pytest.mark.usefixtures("names")
@pytest.mark.parametrize("wanted", ["read-write", "prefer-standby"])
async def test_unresolvable_first_host_is_skipped(database: str, wanted: str) -> None:
    assert await probe_database(
        make_conninfo(database, host="absent.test,127.0.0.1", target_session_attrs=wanted), timeout_s=20
    )


async def test_connection_error_includes_the_failure_of_each_host(port: socket.socket, database: str) -> None:
    with pytest.raises(DatabaseUnavailableError, match=r"Connection refused.*absent.* does not exist"):
        await probe_database(make_conninfo(behind(port, database), dbname="absent"), timeout_s=NEVER_S)
