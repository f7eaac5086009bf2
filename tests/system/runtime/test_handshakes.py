"""Requests that are queued for a TLS handshake, and the warning about slow TLS in `relay check`."""

import asyncio
import contextlib
import datetime as dt
import re
import signal
from collections.abc import AsyncIterator
from http.client import HTTPConnection
from pathlib import Path

import pytest

from relay.http.tls_context import slow_tls_warning
from tests.support import receiver as receiver_module
from tests.support.certificate_authority import CertificateAuthority
from tests.support.endpoints.installation import KEY, SECTION
from tests.support.handshakes import respond_and_close
from tests.support.installation import Installation, Replica
from tests.support.ports import free_port
from tests.support.queries import Connection, value
from tests.support.waiting import WAIT_TIMEOUT_S, eventually_sync

pytestmark = pytest.mark.slow

JOBS = 2_000
# A request may stay queued until the rest of its lease (90 s) barely covers the deadline (60 s) and the settle.
MAY_WAIT = dt.timedelta(seconds=25)


class Storm:
    """A replica that has claimed thousands of jobs for a receiver that closes each connection."""

    replica: Replica

    def __init__(self) -> None:
        self.port = free_port()
        self.requests = 0

    async def respond(self, connection: receiver_module.Connection) -> None:
        await respond_and_close(connection)
        self.requests += 1

    def in_line(self) -> float:
        with contextlib.closing(HTTPConnection("127.0.0.1", self.port, timeout=WAIT_TIMEOUT_S)) as web:
            web.request("GET", "/metrics")
            page = web.getresponse().read().decode()
        return sum(map(float, re.findall(r"^relay_handshakes_waiting\S* (\S+)$", page, re.MULTILINE)))

    def stop_when_in_line(self, least: int) -> None:
        """Sends SIGTERM once `least` requests are queued. Needs a thread, as the receiver saturates the event loop."""
        eventually_sync(lambda: self.in_line() >= least, f"{least} requests in line", every_s=0)
        self.replica.signal(signal.SIGTERM)


@pytest.fixture
async def storm(installation: Installation, connection: Connection, tmp_path: Path) -> AsyncIterator[Storm]:
    authority, storm = CertificateAuthority(tmp_path), Storm()
    async with receiver_module.raw_receiver(storm.respond, tls=authority.server("127.0.0.1")) as receiver:
        shop = {"url": f"https://127.0.0.1:{receiver.port}/", "tls": {"ca_file": authority.file}, "max_in_flight": JOBS}
        installation.configure({"shop": {**shop, "connect_timeout_s": 60}}, web={"port": storm.port})
        await connection.execute(
            "INSERT INTO outbox.job (topic, destination, payload) SELECT 't', 'shop', '{}' FROM generate_series(1, %s)",
            (JOBS,),
        )
        storm.replica = await installation.start()
        yield storm


async def test_shutdown_releases_jobs_queued_for_a_handshake_without_counting_an_attempt(
    storm: Storm, connection: Connection
) -> None:
    await asyncio.to_thread(storm.stop_when_in_line, 200)
    assert await storm.replica.ended() == 0
    done = await value(connection, "SELECT count(*) FROM outbox.job WHERE status = 'done'")
    released = await value(
        connection, "SELECT count(*) FROM outbox.job WHERE status = 'pending' AND attempts = 0 AND claims > 0"
    )
    assert done == storm.requests > 0
    assert released > 0
    assert await value(connection, "SELECT sum(attempts) FROM outbox.job") == done
    # Shutdown must not be logged as resource exhaustion. That event is legitimate only if the machine stalled for
    # longer than a request may stay queued.
    justified_from = dt.datetime.fromisoformat((await storm.replica.event("replica_started"))["at"]) + MAY_WAIT
    shortages = storm.replica.logged("resources_exhausted")
    assert [each for each in shortages if dt.datetime.fromisoformat(each["at"]) < justified_from] == []


@pytest.mark.parametrize("endpoints", [False, True])
async def test_check_command_mentions_slow_tls_only_with_endpoints(
    installation: Installation, *, endpoints: bool
) -> None:
    installation.environment["ENDPOINT_KEY"] = KEY
    installation.configure({}, **({"endpoints": SECTION} if endpoints else {}))
    lines = (await installation.command("check")).output.splitlines()
    expected = [why] if endpoints and (why := slow_tls_warning()) else []
    assert [line.partition(" tls: ")[2].partition(";")[0] for line in lines if " tls: " in line] == expected
