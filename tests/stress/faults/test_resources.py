"""Faults in a replica's resources: file descriptors, ports, event loop, clock, DNS, log output and trace export.

Memory is covered in test_memory.py.
"""

import asyncio
import signal
import socket
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Literal

import pytest
from aiohttp import web

from relay.local.sandbox import Sandbox
from tests.stress.faults.jobs import LEASE_S, Jobs, respond_slowly, stop_replica
from tests.support.installation import Installation
from tests.support.queries import column, value
from tests.support.receiver import Arrival, accept
from tests.support.waiting import eventually

pytestmark = [pytest.mark.timed, pytest.mark.timeout(180)]

SLOTS = 64
BLOCKED_S = 2 * LEASE_S
# On a slow machine an attempt may miss its deadline.
_NOT_SENT = "SELECT DISTINCT detail FROM outbox.attempt WHERE error_class NOT IN ('deadline', 'lease_expired')"
# SIGUSR1 blocks the event loop, because Python runs signal handlers in the main thread.
_BLOCKS = f"import signal, time; signal.signal(signal.SIGUSR1, lambda *_: time.sleep({BLOCKED_S}))"


async def test_no_attempt_fails_for_lack_of_descriptors(installation: Installation, jobs: Jobs, report) -> None:
    jobs.receiver.responder = respond_slowly
    await jobs.insert(200)
    replica = await installation.spawn(shell="ulimit -n 48; exec")  # noqa: S604 - our own command
    await jobs.all_done(replica)
    assert await column(jobs.connection, _NOT_SENT) == []
    report(await jobs.recovers())
    assert await stop_replica(replica) == 0
    report(await jobs.verify())


@contextmanager
def few_ports() -> Iterator[None]:
    """Temporarily limit the test's network namespace (see `namespace.enter`) to 20 local ports."""
    ports = Path("/proc/sys/net/ipv4/ip_local_port_range")
    usual = ports.read_text()
    ports.write_text("61000 61019")
    try:
        yield
    finally:
        ports.write_text(usual)


async def test_no_attempt_fails_for_lack_of_local_ports(installation: Installation, jobs: Jobs, report) -> None:
    jobs.receiver.responder = respond_slowly
    replica = await installation.spawn()
    await jobs.recovers(within_s=60)
    with few_ports():
        await jobs.insert(200)
        await jobs.all_done(replica)
        report(await jobs.recovers())
    assert await column(jobs.connection, _NOT_SENT) == []
    assert installation.log.count('"resources_exhausted", "resource": "local ports"') == 1
    assert await stop_replica(replica) == 0
    report(await jobs.verify())


async def test_a_process_stopped_for_longer_than_a_lease_loses_nothing(
    installation: Installation, jobs: Jobs, report
) -> None:
    jobs.receiver.responder = respond_slowly
    await jobs.insert(300)
    replica = await installation.spawn()
    await jobs.receiver.wait_for(50)
    await replica.freeze(LEASE_S + 2)
    report(await jobs.recovers())
    await jobs.all_done(replica)
    assert await stop_replica(replica) == 0
    report(await jobs.verify())


async def test_another_replica_takes_over_jobs_from_a_replica_with_a_blocked_event_loop(
    sandbox: Sandbox, installation: Installation, jobs: Jobs, report
) -> None:
    (sandbox.path / "sitecustomize.py").write_text(_BLOCKS)
    installation.environment["PYTHONPATH"] += f":{sandbox.path}"
    for name in ("blocked", "other"):
        installation.configure_one(name, jobs.destinations, defaults={"headers": {"X-Replica": name}})
    unblocked = asyncio.Event()

    async def respond(arrival: Arrival) -> web.StreamResponse:
        if arrival.headers["X-Replica"] == "blocked":
            await unblocked.wait()
        return await accept(arrival)

    jobs.receiver.responder = respond
    # Insert more jobs than slots: claimed jobs that are waiting for a slot must not be sent after unblocking either.
    await jobs.insert(300)
    blocked = await installation.spawn("blocked")
    await jobs.receiver.wait_arrived(SLOTS)
    blocked.signal(signal.SIGUSR1)
    since_s = time.monotonic()
    other = await installation.spawn("other")
    await jobs.all_done(other, within_s=BLOCKED_S)
    report(f"recovered in {time.monotonic() - since_s:.1f} s (bound {BLOCKED_S:g} s)")
    unblocked.set()
    await eventually(lambda: installation.logged("lease_lost"), "a lost lease", within_s=30)
    await jobs.recovers()
    assert [await stop_replica(each) for each in (blocked, other)] == [0, 0]
    report(await jobs.verify())


async def test_hanging_dns_resolver_delays_only_destinations_that_need_it(
    sandbox: Sandbox, installation: Installation, jobs: Jobs, report
) -> None:
    file = sandbox.path / "resolv.conf"
    file.write_text("nameserver 127.0.0.1\n")
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as silent:
        silent.bind(("127.0.0.1", 53))
        shell = f"exec unshare --mount sh -c 'mount --bind {file} /etc/resolv.conf && exec \"$@\"' sh"
        hanging = {f"hangs-{number}": {"url": f"https://hangs-{number}.example/"} for number in range(20)}
        installation.configure(jobs.destinations | hanging)
        replica = await installation.spawn(shell=shell)
        for name in hanging:
            await jobs.insert(5, destination=name)
        await jobs.insert(500)
        await jobs.all_done(replica)
        report(await jobs.recovers())
        await eventually(lambda: column(jobs.connection, "SELECT 1 FROM outbox.attempt"), "an attempt", within_s=30)
    faults = await column(jobs.connection, "SELECT DISTINCT error_class FROM outbox.attempt")
    assert {*faults} <= {"connect", "deadline", "dns"}
    assert await value(jobs.connection, "SELECT count(*) FROM outbox.job WHERE status = 'dead'") == 0
    assert await stop_replica(replica) == 0
    report(await jobs.verify())


def fakes_time() -> str:
    """Returns the path of libfaketime."""
    libraries = [*Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1")]
    assert libraries, "no libfaketimeMT.so.1; Debian: apt-get install faketime"
    return str(libraries[0])


@pytest.mark.parametrize("jump", ["+1d", pytest.param("-1d", marks=pytest.mark.long)])
async def test_clock_jump_of_one_day_does_not_affect_delivery(
    sandbox: Sandbox, installation: Installation, jobs: Jobs, report, jump: str
) -> None:
    clock = sandbox.path / "clock"
    clock.write_text("+0\n")
    installation.environment |= {
        "LD_PRELOAD": fakes_time(), "FAKETIME_TIMESTAMP_FILE": str(clock), "FAKETIME_NO_CACHE": "1",
        "FAKETIME_DONT_FAKE_MONOTONIC": "1", "DONT_FAKE_MONOTONIC": "1",
    }  # fmt: skip
    replica = await installation.spawn()
    await jobs.insert(100)
    await jobs.all_done(replica)
    clock.write_text(f"{jump}\n")
    report(await jobs.recovers())
    await jobs.insert(100)
    await jobs.all_done(replica)
    # Signature timestamps come from the database clock.
    assert all(abs(int(each.headers["webhook-timestamp"]) - time.time()) < 300 for each in jobs.receiver.completed)
    assert await value(jobs.connection, "SELECT max(attempts) FROM outbox.job") == 1
    assert len(jobs.receiver.completed) == 201
    assert await stop_replica(replica) == 0
    report(await jobs.verify())


@pytest.mark.parametrize(
    "shell",
    [
        "exec 2>/dev/full; exec",
        "exec 2>&-; exec",
        "mkfifo pipe; sleep 9 <pipe & exec 2>pipe; kill $!; exec",
    ],
    ids=["a full disk", "closed", "a pipe that nobody reads any more"],
)
async def test_unwritable_log_does_not_block_delivery(
    installation: Installation, jobs: Jobs, report, shell: str
) -> None:
    installation.environment["RELAY_LOG_LEVEL"] = "debug"
    replica = await installation.spawn(shell=shell)
    await jobs.insert(100)
    await jobs.all_done(replica)
    report(await jobs.recovers())
    assert await stop_replica(replica) == 0
    assert '"event"' not in installation.log
    report(await jobs.verify())


@contextmanager
def collector(trouble: Literal["hangs", "is gone"]) -> Iterator[socket.socket]:
    """Yields a fake OpenTelemetry collector that either accepts connections and never responds, or refuses them."""
    with socket.socket() as listener:
        listener.settimeout(0)
        listener.bind(("127.0.0.1", 0))
        if trouble == "hangs":
            listener.listen(128)
        yield listener


@pytest.mark.parametrize("trouble", ["hangs", "is gone"])
async def test_unavailable_trace_collector_does_not_block_delivery_or_shutdown(
    installation: Installation, jobs: Jobs, report, trouble: Literal["hangs", "is gone"]
) -> None:
    with collector(trouble) as listener:
        # For a hanging collector, the export timeout is much longer than the test's own timeout.
        timeout_s = {"hangs": "600", "is gone": "1"}[trouble]
        variables = {"ENDPOINT": f"http://127.0.0.1:{listener.getsockname()[1]}", "TIMEOUT": timeout_s}
        installation.environment |= {f"OTEL_EXPORTER_OTLP_{name}": text for name, text in variables.items()}
        installation.environment["OTEL_BSP_SCHEDULE_DELAY"] = "50"
        replica = await installation.spawn()
        await jobs.insert(300)
        await jobs.all_done(replica)
        report(await jobs.recovers())
        if trouble == "hangs":
            listener.accept()[0].close()  # Proves that the exporter connected.
        else:
            await eventually(lambda: replica.logged("traces_not_exported"), "a complaint", within_s=30)
        assert await stop_replica(replica) == 0
    assert await value(jobs.connection, "SELECT max(attempts) FROM outbox.job") == 1
    report(await jobs.verify())
