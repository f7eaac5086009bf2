"""`outbox_producer.Waker` sends the wake request after the commit, and its failure does not reach the application."""

import asyncio
import contextlib
import math
import ssl
import sys
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import asyncpg
import psycopg
import pytest
import trustme
from aiohttp import web
from sqlalchemy import create_engine, text
from sqlalchemy.exc import DBAPIError
from sqlalchemy.ext.asyncio import AsyncSession, async_scoped_session, async_sessionmaker, create_async_engine
from sqlalchemy.orm import Session, scoped_session, sessionmaker
from sqlalchemy.pool import NullPool

from outbox_producer import Job, Waker
from tests.support.doc_examples.producers import jobs
from tests.support.markdown import ROOT, snippet
from tests.support.ports import free_port
from tests.support.receiver import Arrival, Connection, Receiver, raw_receiver, status
from tests.system.producers.drivers import driver_url, exec_page

TOKEN = "the-token-that-only-wakes"
JOB = Job("order.deleted", "{}", destination="billing")


@pytest.fixture
def shop(shop: str, shop_owner: str) -> str:
    """The shop without strict mode, because the wake examples leave out the application's change."""
    with psycopg.connect(shop_owner) as connection:
        connection.execute("SELECT outbox.set_strict_mode('off')")
    return shop


@pytest.fixture
async def relay(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Receiver]:
    """A fake relay that accepts wake requests. Sets OUTBOX_URL and WAKE_TOKEN, which the documented examples read."""
    async with Receiver(responder=status(202)) as server:
        monkeypatch.setenv("OUTBOX_URL", server.url(""))
        monkeypatch.setenv("WAKE_TOKEN", TOKEN)
        yield server


@pytest.fixture
def page(relay: Receiver) -> dict[str, Any]:
    """The names defined by the code in docs/produce/waking.md."""
    del relay  # needed only for the environment variables that it sets
    return exec_page("waking")


async def sent(waker: Waker, relay: Receiver) -> list[str]:
    """Waits for pending wake requests, and returns the paths of all requests received so far."""
    assert await asyncio.to_thread(waker.flush, 30)
    return [each.path for each in relay.arrivals]


def hold(relay: Receiver) -> asyncio.Event:
    """Makes the server delay its responses until the returned event is set."""
    release = asyncio.Event()

    async def respond(_arrival: Arrival) -> web.StreamResponse:
        await release.wait()
        return web.Response(status=202)

    relay.responder = respond
    return release


def warnings(caplog: pytest.LogCaptureFixture) -> list[str]:
    return [each.getMessage() for each in caplog.records if each.name == "outbox_producer"]


async def run(*command: str) -> None:
    process = await asyncio.create_subprocess_exec(*command, cwd=ROOT / "producers/python")
    assert await process.wait() == 0


@pytest.mark.parametrize(
    ("base", "name", "path"), [("", "", "/wake"), ("/", "north", "/wake/north"), ("/relay/", "7", "/relay/wake/7")]
)
async def test_wake_request_has_the_database_name_and_the_token(
    relay: Receiver, caplog: pytest.LogCaptureFixture, base: str, name: str, path: str
) -> None:
    waker = Waker(relay.url(base), f"{TOKEN}\n", timeout_s=30)
    waker.wake(name)
    assert await sent(waker, relay) == [path]
    assert (relay.arrivals[0].headers["authorization"], relay.arrivals[0].body) == (f"Bearer {TOKEN}", b"")
    assert warnings(caplog) == []
    assert TOKEN not in repr(waker)


async def test_wake_calls_during_a_request_do_not_block_and_are_coalesced_per_database(relay: Receiver) -> None:
    release, waker = hold(relay), Waker(relay.url(""), TOKEN, timeout_s=60)
    waker.wake("north")
    await relay.wait_arrived(1)
    for name in ["north", "south"] * 500:
        waker.wake(name)
    assert not waker.flush(0)
    release.set()
    assert sorted(await sent(waker, relay)) == ["/wake/north", "/wake/north", "/wake/south"]


async def test_wake_request_times_out_and_the_next_request_is_still_sent(
    relay: Receiver, caplog: pytest.LogCaptureFixture
) -> None:
    release, waker = hold(relay), Waker(relay.url(""), TOKEN, timeout_s=0.2)
    waker.wake("north")
    await sent(waker, relay)
    release.set()
    waker.wake("south")
    assert "/wake/south" in [each.path for each in await relay.wait_arrived(2)]
    assert "timed out" in warnings(caplog)[0]


def test_unreachable_relay_causes_one_warning_and_no_exception(caplog: pytest.LogCaptureFixture) -> None:
    waker = Waker(f"http://127.0.0.1:{free_port()}", TOKEN)
    for _ in range(3):
        waker.wake()
        assert waker.flush(30)
    [warning] = warnings(caplog)
    assert "refused; check that the relay listens on 127.0.0.1:" in warning


@pytest.mark.parametrize(("code", "says"), [(401, "web.wake_token"), (404, "name"), (307, "redirect"), (503, "URL")])
async def test_error_or_redirect_response_is_logged_without_the_token_and_not_followed(
    relay: Receiver, caplog: pytest.LogCaptureFixture, code: int, says: str
) -> None:
    relay.responder = status(code, Location=relay.url("/elsewhere"))
    waker = Waker(relay.url(""), TOKEN, timeout_s=30)
    waker.wake("north")
    assert await sent(waker, relay) == ["/wake/north"]
    [warning] = warnings(caplog)
    assert f"database 'north', so its jobs may be delayed until the next visit: status {code}" in warning
    assert says in warning
    assert TOKEN not in warning


@pytest.mark.parametrize(("issued_for", "requests"), [("127.0.0.1", 1), ("another.invalid", 0)])
async def test_token_goes_only_to_a_server_with_the_right_certificate(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, issued_for: str, requests: int
) -> None:
    authority, context, heads = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), []
    authority.issue_cert(issued_for).configure_cert(context)
    authority.cert_pem.write_to_path(tmp_path / "ca.pem")
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.pem"))

    async def respond(connection: Connection) -> None:
        heads.append(await connection.head())
        await connection.write(b"HTTP/1.1 202 Accepted\r\nContent-Length: 0\r\n\r\n")

    async with raw_receiver(respond, tls=context) as server:
        waker = Waker(f"https://127.0.0.1:{server.port}", TOKEN, timeout_s=30)
        waker.wake()
        assert await asyncio.to_thread(waker.flush, 30)
    assert len(heads) == requests


@pytest.mark.parametrize("name", ["..", "a/b", "North", "a\r\nb", "ä", "a" * 64])
async def test_invalid_database_name_is_logged_and_no_request_is_sent(
    relay: Receiver, caplog: pytest.LogCaptureFixture, name: str
) -> None:
    waker = Waker(relay.url(""), TOKEN)
    waker.wake(name)
    assert await sent(waker, relay) == []
    assert repr(name) in warnings(caplog)[0]


@pytest.mark.parametrize(
    "wrong",
    [
        *({"url": each} for each in (None, "", "relay:8080", "ftp://relay", "http://:80", "http://relay:secret")),
        *({"url": each} for each in ("http://a:secret@relay", "http://relay?secret", "http://re lay", "http://[")),
        *({"token": each} for each in (None, "", " ", "secret\nsecret", "secretä")),
        *({"timeout_s": each} for each in (0, math.inf, math.nan)),
    ],
)
def test_invalid_waker_argument_is_rejected_without_revealing_secrets(wrong: dict[str, Any]) -> None:
    with pytest.raises(ValueError, match=f"^{next(iter(wrong))} .*; pass ") as refused:
        Waker(**{"url": "http://127.0.0.1:1", "token": TOKEN, **wrong})
    assert "secret" not in str(refused.value)


FORKS = """
import os, outbox_producer
waker = outbox_producer.Waker(os.environ["OUTBOX_URL"], os.environ["WAKE_TOKEN"], timeout_s=600)
waker.wake("parent")
waker.flush(30)
if os.fork() == 0:  # while the parent's thread pauses
    waker.wake("child")
    os._exit(0 if waker.flush(10) else 1)
assert os.wait()[1] == 0
"""
EXITS = """
import os, outbox_producer
waker = outbox_producer.Waker(os.environ["OUTBOX_URL"], os.environ["WAKE_TOKEN"], timeout_s=600)
waker.wake()
assert not waker.flush(0.1)
"""


async def test_forked_process_sends_its_own_requests_with_the_standard_library_alone(relay: Receiver) -> None:
    await run(sys.executable, "-E", "-S", "-c", FORKS)
    assert [each.path for each in relay.arrivals] == ["/wake/parent", "/wake/child"]


async def test_pending_wake_request_does_not_prevent_process_exit(relay: Receiver) -> None:
    release = hold(relay)
    await run(sys.executable, "-c", EXITS)
    release.set()


@pytest.mark.needs("curl")
async def test_documented_curl_command_sends_a_wake_request(relay: Receiver) -> None:
    await run("sh", "-c", snippet("docs/produce/waking.md", "curl"))
    [arrival] = relay.arrivals
    assert (arrival.path, arrival.headers["authorization"]) == ("/wake/north", f"Bearer {TOKEN}")


async def test_psycopg_example_commits_the_job_and_sends_a_wake_request(
    page: dict[str, Any], relay: Receiver, shop: str, shop_owner: str
) -> None:
    with psycopg.connect(shop) as connection:
        page["with_psycopg"](connection, JOB)
        assert (await sent(page["waker"], relay), len(jobs(shop_owner))) == (["/wake/north"], 1)


async def test_asyncpg_example_commits_the_job_and_sends_a_wake_request(
    page: dict[str, Any], relay: Receiver, shop: str, shop_owner: str
) -> None:
    async with contextlib.AsyncExitStack() as stack:
        connection = await asyncpg.connect(driver_url(shop, "postgresql"))
        stack.push_async_callback(connection.close)
        await page["with_asyncpg"](connection, JOB)
        assert (await sent(page["waker"], relay), len(jobs(shop_owner))) == (["/wake/north"], 1)


def sessions(dsn: str) -> sessionmaker[Session]:
    return sessionmaker(
        create_engine("postgresql+psycopg://", creator=lambda: psycopg.connect(dsn), poolclass=NullPool)
    )


@pytest.mark.parametrize("is_scoped", [False, True])
async def test_sqlalchemy_session_sends_one_wake_request_after_its_outermost_commit(
    page: dict[str, Any], relay: Receiver, shop: str, shop_owner: str, *, is_scoped: bool
) -> None:
    with contextlib.closing(scoped_session(sessions(shop)) if is_scoped else sessions(shop)()) as session:
        for _ in range(2):
            with session.begin_nested():
                page["with_sqlalchemy"](session, JOB)
        session.begin_nested().rollback()
        assert await sent(page["waker"], relay) == []
        session.begin_nested()  # still open at the commit
        session.commit()
        assert (await sent(page["waker"], relay), len(jobs(shop_owner))) == (["/wake/north"], 2)
        session.execute(text("SELECT"))
        session.commit()
        assert await sent(page["waker"], relay) == ["/wake/north"]


async def test_sqlalchemy_session_sends_no_wake_request_after_a_rollback_or_failed_commit(
    page: dict[str, Any], relay: Receiver, shop: str
) -> None:
    with sessions(shop)() as session:
        page["with_sqlalchemy"](session, JOB)
        session.rollback()
        session.execute(text("UPDATE orders SET status = 'paid' WHERE id = 13"))
        page["with_sqlalchemy"](session, JOB)
        with pytest.raises(DBAPIError, match="refused at COMMIT"):
            session.commit()
        session.rollback()
        page["waker"].after_commit(session, "south")
        session.commit()
    assert await sent(page["waker"], relay) == ["/wake/south"]


@pytest.mark.parametrize("is_scoped", [False, True])
async def test_async_session_sends_a_wake_request_after_its_commit(
    relay: Receiver, shop: str, *, is_scoped: bool
) -> None:
    waker = Waker(relay.url(""), TOKEN)
    engine = create_async_engine(driver_url(shop, "postgresql+asyncpg"), poolclass=NullPool)
    session = async_scoped_session(async_sessionmaker(engine), lambda: 1) if is_scoped else AsyncSession(engine)
    await session.execute(text("SELECT"))
    waker.after_commit(session)
    assert await sent(waker, relay) == []
    await session.commit()
    assert await sent(waker, relay) == ["/wake"]


def test_after_commit_rejects_a_connection_in_place_of_a_session(shop: str) -> None:
    with sessions(shop)() as session, pytest.raises(TypeError, match=r"Connection is not a session; call wake\(\)"):
        Waker("http://127.0.0.1:1", TOKEN).after_commit(session.connection())
