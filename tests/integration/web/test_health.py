"""The health probes `/startupz`, `/readyz` and `/livez`."""

import asyncio
import json
import signal
import socket
import subprocess
import sys
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from dataclasses import dataclass
from pathlib import Path

import pytest
from aiohttp import web as http

from relay.config import load
from relay.config.changes import Configuration
from relay.engine.loops import Loop
from relay.http.sender import Sender
from relay.local.sandbox import Sandbox
from relay.model.destination import Destination
from relay.runtime.process import Process
from relay.runtime.reload import reload_on_change
from relay.runtime.replica import Replica
from relay.runtime.senders import Senders
from relay.web import health
from relay.web.server import serve
from tests.support.cases import long_except
from tests.support.installation import Installation
from tests.support.ports import free_port
from tests.support.postgres import Postgres
from tests.support.queries import Connection
from tests.support.receiver import Arrival, Receiver, status
from tests.support.telemetry.scrape import ReplicaClient
from tests.support.waiting import eventually

LOOPS = (
    "claim",
    "poll",
    "poll_recent",
    "flag",
    "heartbeat",
    "load",
    "recheck",
    "settle",
    "renew",
    "supersede",
    "recover",
    "unpark",
    "reclaim",
    "repair",
    "expire",
    "scan",
    "route",
    "retain",
    "replay",
    "timers",
    "captures",
    "sample",
    "registry",
    "reload",
    "databases",
)
STALL_S = 1.5


@dataclass
class Embedded:
    """A replica in the test process, and its HTTP server."""

    replica: Replica
    web: ReplicaClient

    def loop(self, name: str) -> Loop:
        """Returns the background loop with this name, as reported by the health probes."""
        [loop] = [each for each in self.replica.loops if each.name == name]
        return loop

    def stall(self, name: str) -> None:
        """Makes the next step of a loop hang."""
        loop = self.loop(name)

        async def never() -> float:
            await asyncio.Event().wait()
            return 0.0

        loop._step = never
        loop.wake()


@pytest.fixture
async def embedded(database: str, tmp_path: Path) -> AsyncIterator[Embedded]:
    """A replica whose loops count as stalled after 1.5 s instead of a minute."""
    file = tmp_path / "relay.yaml"
    configuration = {"database": {"dsn": database}, "replica": {"poll_s": 0.2}, "retention": {"sweep_s": 0.2}}
    file.write_text(json.dumps(configuration))
    settings = load(file, {})
    async with AsyncExitStack() as stack:
        process = Process(settings, [Destination("shop", "http://127.0.0.1:1/")], Senders(Sender()))
        replica = Replica(process)
        await stack.enter_async_context(process.senders.open())
        reload_on_change(replica, Configuration(settings, ()))
        stack.callback(asyncio.get_running_loop().remove_signal_handler, signal.SIGHUP)
        routes = health.routes(health.Health(replica, stall_s=STALL_S))
        port = await stack.enter_async_context(serve(routes, host="127.0.0.1", port=0))
        yield Embedded(replica, ReplicaClient(port))


@pytest.fixture
async def running(embedded: Embedded) -> AsyncIterator[Embedded]:
    """The `embedded` replica, running in a background task."""
    task = asyncio.create_task(embedded.replica.run())
    yield embedded
    task.cancel()
    await asyncio.wait([task])


async def test_starting_replica_is_alive_but_not_ready(embedded: Embedded) -> None:
    assert await embedded.web.get("/startupz") == (503, "starting: waiting for the database\n")
    assert (await embedded.web.get("/readyz"))[0] == 503
    assert await embedded.web.get("/livez") == (200, "ok\n")


async def test_replica_without_destinations_is_not_ready(running: Embedded) -> None:
    await running.web.wait_for_response("/readyz", 200)
    running.replica.configure(load(None, {"RELAY_DATABASE_DSN": "postgresql://nowhere/none"}), ())
    text = await running.web.wait_for_response("/readyz", 503)
    assert text == "no destination is configured: pass the file with --config or RELAY_CONFIG\n"


async def test_missing_schema_makes_the_replica_unready(running: Embedded, connection: Connection) -> None:
    await running.web.wait_for_response("/readyz", 200)
    await connection.execute("ALTER TABLE outbox.sample RENAME TO elsewhere")
    text = await running.web.wait_for_response("/readyz", 503, text="part of the database schema is missing")
    assert "(reported by sample)" in text
    await connection.execute("ALTER TABLE outbox.elsewhere RENAME TO sample")
    await running.web.wait_for_response("/readyz", 200)


@pytest.mark.parametrize("name", long_except(LOOPS, "claim", "heartbeat"))
async def test_stalled_loop_fails_readiness_and_liveness(running: Embedded, name: str) -> None:
    await running.web.wait_for_response("/readyz", 200)
    assert tuple(each.name for each in running.replica.loops) == LOOPS
    running.stall(name)
    assert await running.web.wait_for_response("/readyz", 503, text=f"loop {name} has made no progress for")
    assert await running.web.wait_for_response("/livez", 503, text=f"loop {name} has been stuck for")
    assert (await running.web.get("/startupz"))[0] == 200


@pytest.mark.long
async def test_replica_stays_alive_if_all_database_loops_are_stalled(
    running: Embedded,
) -> None:
    await running.web.wait_for_response("/readyz", 200)
    for name in LOOPS:
        # These two loops do not wait for the database, so an outage would not stall them.
        if name not in {"reload", "poll_recent"}:
            running.stall(name)
    await running.web.wait_for_response("/readyz", 503, text="loop sample has made no progress")
    stuck = running.loop("claim")
    await eventually(lambda: stuck.step_overdue_s >= 2.5 * STALL_S, within_s=30)
    assert await running.web.get("/livez") == (200, "ok\n")


@pytest.mark.long
async def test_loop_in_a_scheduled_sleep_is_not_considered_stalled(running: Embedded) -> None:
    await running.web.wait_for_response("/readyz", 200)
    renew = running.loop("renew")  # sleeps for a third of a lease, 20 s
    await eventually(lambda: renew.last_success_s <= time.monotonic() - 1.5 * STALL_S, within_s=30)
    assert renew.success_overdue_s == 0
    # On a busy machine, another loop may be briefly overdue, so retry. The timeout expires before the next renewal.
    assert await running.web.wait_for_response("/readyz", 200, timeout_s=15) == "ok\n"


@pytest.fixture
async def installation(sandbox: Sandbox, tmp_path: Path, database: str) -> AsyncIterator[Installation]:
    """An installation whose replicas run an HTTP server."""
    installation = Installation(sandbox, tmp_path, database)
    installation.environment["RELAY_WEB_PORT"] = str(free_port())
    yield installation
    await installation.close()


@pytest.fixture
def web(installation: Installation) -> ReplicaClient:
    """A client of the replica's HTTP server."""
    return ReplicaClient(int(installation.environment["RELAY_WEB_PORT"]))


async def test_unreachable_receivers_leave_the_replica_ready(
    installation: Installation, web: ReplicaClient, receiver: Receiver, connection: Connection
) -> None:
    receiver.responder = status(500)
    installation.configure({"shop": {"url": receiver.url()}, "gone": {"url": f"http://127.0.0.1:{free_port()}/"}})
    await connection.execute(
        "INSERT INTO outbox.job (topic, destination, payload)"
        " SELECT 't', destination, '{}' FROM unnest('{shop,gone}'::text[]) destination, generate_series(1, 30)"
    )
    await installation.start()
    down = [("shop", "status"), ("gone", "connect")]
    await web.wait_for_scrape(
        lambda s: all(s.value("relay_attempts_failed_total", destination=d, error_class=c) >= 10 for d, c in down)
    )
    for path in ("/startupz", "/readyz", "/livez"):
        assert await web.get(path) == (200, "ok\n")


async def test_replica_is_alive_but_not_ready_during_a_database_outage(
    installation: Installation, web: ReplicaClient, receiver: Receiver, postgres: Postgres
) -> None:
    installation.configure({"shop": {"url": receiver.url()}})
    await installation.start()
    await web.wait_for_response("/readyz", 200)
    await asyncio.to_thread(postgres.stop)
    try:
        await web.wait_for_response("/readyz", 503, text="the database is unreachable (reported by ")
        assert await web.get("/livez") == (200, "ok\n")
        assert await web.get("/startupz") == (200, "ok\n")
    finally:
        await asyncio.to_thread(postgres.start)
    await web.wait_for_response("/readyz", 200, timeout_s=60)


async def test_incompatible_schema_makes_the_replica_unready(
    installation: Installation, web: ReplicaClient, receiver: Receiver, connection: Connection
) -> None:
    installation.configure({"shop": {"url": receiver.url()}})
    await installation.start()
    await web.wait_for_response("/readyz", 200)
    await connection.execute(
        "INSERT INTO outbox.migration (version, name, checksum, old_replicas_may_run) VALUES (99, '0099_x', 'x', false)"
    )
    try:
        await web.wait_for_response("/readyz", 503, text="0099_x")
        assert await web.get("/livez") == (200, "ok\n")
    finally:
        await connection.execute("DELETE FROM outbox.migration WHERE version = 99")
    await web.wait_for_response("/readyz", 200)


async def test_stopping_replica_is_alive_but_not_ready(
    installation: Installation, web: ReplicaClient, receiver: Receiver, connection: Connection
) -> None:
    may_respond = asyncio.Event()

    async def wait(_arrival: Arrival) -> http.Response:
        await may_respond.wait()
        return http.Response(status=204)

    receiver.responder = wait
    installation.configure({"shop": {"url": receiver.url()}})
    await connection.execute("INSERT INTO outbox.job (topic, destination, payload) VALUES ('t', 'shop', '{}')")
    replica = await installation.start()
    await receiver.wait_arrived(1)
    replica.signal(signal.SIGTERM)
    await web.wait_for_response("/readyz", 503, text="stopping: finishing the requests in flight")
    assert await web.get("/livez") == (200, "ok\n")
    may_respond.set()
    assert await replica.ended() == 0


async def test_http_server_installs_no_signal_handler() -> None:
    ours = {number: signal.getsignal(number) for number in (signal.SIGTERM, signal.SIGINT)}
    async with serve([], host="127.0.0.1", port=0) as port:
        assert (await ReplicaClient(port).get("/"))[0] == 404
        assert {number: signal.getsignal(number) for number in ours} == ours


async def test_replica_waiting_for_the_database_exits_cleanly_on_a_stop_signal(
    installation: Installation, web: ReplicaClient, receiver: Receiver
) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        dsn = f"postgresql://nobody@127.0.0.1:{silent.getsockname()[1]}/nowhere"
        installation.configure({"shop": {"url": receiver.url()}}, database={"dsn": dsn})
        replica = await installation.spawn("one")
        await replica.event("web_started")
        assert await web.get("/startupz") == (503, "starting: waiting for the database\n")
        assert await replica.stop() == 0


async def test_replica_handles_sigint_while_the_http_server_runs(
    installation: Installation, web: ReplicaClient, receiver: Receiver, connection: Connection
) -> None:
    async def never(_arrival: Arrival) -> http.Response:
        await asyncio.Event().wait()
        raise AssertionError

    receiver.responder = never
    installation.configure({"shop": {"url": receiver.url()}})
    await connection.execute("INSERT INTO outbox.job (topic, destination, payload) VALUES ('t', 'shop', '{}')")
    replica = await installation.start()
    await receiver.wait_arrived(1)
    assert (await web.get("/livez"))[0] == 200
    replica.signal(signal.SIGINT)
    await replica.event("stopping", signal="SIGINT", at_once=False)
    await replica.force_stop(signal.SIGINT)
    assert await replica.ended() == 0
    assert replica.logged("replica_stopped")


async def test_startup_fails_with_a_message_if_the_web_port_is_in_use(
    installation: Installation, web: ReplicaClient, receiver: Receiver
) -> None:
    installation.configure({"shop": {"url": receiver.url()}})
    with socket.create_server(("127.0.0.1", web.port)):
        done = await installation.command("run")
    assert done.code == 2
    assert done.error == (
        f"relay: web.host, web.port: cannot listen on 127.0.0.1:{web.port}: Address already in use; "
        "choose another port, or 0 for no server\n"
    )


async def test_importing_the_runtime_imports_neither_uvicorn_nor_the_otel_sdk() -> None:
    code = "import sys, relay.runtime.run; print([m for m in ('uvicorn', 'opentelemetry.sdk') if m in sys.modules])"
    process = await asyncio.create_subprocess_exec(sys.executable, "-c", code, stdout=subprocess.PIPE)
    output, _ = await process.communicate()
    assert output == b"[]\n"
