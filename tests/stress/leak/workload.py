"""Runs identical rounds of deliveries and disruptions against one replica, and records each round's peak usage."""

import asyncio
import contextlib
import resource
import signal
from dataclasses import dataclass
from pathlib import Path

import httpx
import trustme

from relay.tasks import background_task
from tests.stress.leak.receivers import Receivers
from tests.support.certificate_authority import CertificateAuthority
from tests.support.endpoints.installation import KEY
from tests.support.installation import Installation, Replica
from tests.support.leaks import ADMIN_TOKEN
from tests.support.ports import free_port
from tests.support.queries import Connection
from tests.support.waiting import WAIT_TIMEOUT_S, eventually
from tests.support.web.dashboard import log_in

ROUND_JOBS = 10_000
_BATCH_JOBS, _MAX_BACKLOG, _TENANTS = 1_000, 3_000, 10
_PAGES = ("/admin/", "/admin/jobs", "/admin/dead", "/admin/endpoints", "/admin/destinations/healthy", "/metrics")
_RETRY = {"base_s": 0.05, "factor": 2, "cap_s": 1, "max_attempts": 1_000}
# Of 10 jobs, 7 go to the healthy destination, 2 to the unreliable one and 1 to an endpoint of the unreliable receiver.
# The payloads of 60 kB make the buffers of a TLS connection grow.
_INSERT = """
INSERT INTO outbox.job (topic, tenant, entity_key, payload, traceparent)
SELECT CASE WHEN n %% 10 < 7 THEN 'healthy.x' WHEN n %% 10 < 9 THEN 'unreliable.x' ELSE 'invoice.sent' END,
       CASE WHEN n %% 10 = 9 THEN %(tenant)s || n / 10 %% %(tenants)s END,
       CASE WHEN n %% 3 = 0 THEN 'entity-' || n / 60 || '-' || n %% 10 END,
       format('{"n": %%s, "pad": "%%s"}', n, repeat('x', CASE WHEN n %% 13 = 0 THEN 60000 ELSE 400 END))::json,
       '00-' || md5(n::text) || '-' || left(md5('span' || n), 16) || '-01'
FROM generate_series(%(first)s::int, %(last)s::int) n
"""
_ADD_ENDPOINTS = "SELECT outbox.add_endpoint(%s || n, %s) FROM generate_series(0, %s - 1) n"
_DISCONNECT = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name LIKE 'relay %'"


@dataclass
class Peak:
    """The highest resident memory and number of file descriptors that were sampled during a round."""

    mib: float = 0.0
    descriptors: int = 0


class Workload:
    """Each round has a reload with a changed CA bundle, new endpoints, page views and lost database connections.

    The trace collector fails in every other round.
    """

    _replica: Replica

    def __init__(
        self, installation: Installation, connection: Connection, receivers: Receivers, authority: CertificateAuthority
    ) -> None:
        self.peaks: list[Peak] = []
        self._installation = installation
        self._connection = connection
        self._receivers = receivers
        self._authority = authority
        self._bundle = authority.folder / "bundle.pem"
        self._port = free_port()

    async def run(self, rounds: int) -> None:
        """Starts the replica, runs the rounds, and waits until every job is delivered."""
        await self._start()
        origin = f"http://127.0.0.1:{self._port}"
        async with httpx.AsyncClient(base_url=origin, headers={"Origin": origin}, timeout=WAIT_TIMEOUT_S) as browser:
            await log_in(browser, ADMIN_TOKEN)
            for number in range(rounds):
                self.peaks.append(Peak())
                async with background_task(self._sample(self.peaks[-1]), "sample"):
                    await self._run_round(number, browser)
        await self._wait_until_delivered(rounds * ROUND_JOBS)

    async def _start(self) -> None:
        self._installation.base_settings = {}
        self._installation.environment |= {
            "ENDPOINT_KEY": KEY,
            "ADMIN_TOKEN": ADMIN_TOKEN,
            "OTEL_EXPORTER_OTLP_ENDPOINT": self._receivers.collector,
            "OTEL_EXPORTER_OTLP_TIMEOUT": "1",  # so that a failed export ends within its round
            "OTEL_TRACES_SAMPLER": "traceidratio",
            "OTEL_TRACES_SAMPLER_ARG": "0.2",  # tracing every job would double the test's duration
            "no_proxy": "127.0.0.1",
        }
        self._configure(0)
        for command in ("migrate", "sync"):
            await self._installation.succeed(command)
        self._replica = await self._installation.start()

    def _configure(self, number: int) -> None:
        draft = self._bundle.with_suffix(".new")
        draft.write_bytes(self._authority.ca.cert_pem.bytes() + trustme.CA().cert_pem.bytes())
        draft.replace(self._bundle)
        common = {"tls": {"ca_file": str(self._bundle)}, "retry": _RETRY, "deadline_s": 5, "connect_timeout_s": 5}
        urls = {"healthy": self._receivers.healthy, "unreliable": self._receivers.unreliable}
        self._installation.configure(
            {name: {"url": url, "topics": [f"{name}.*"]} for name, url in urls.items()},
            defaults={**common, "headers": {"X-Round": str(number)}, "connection_max_age_s": 1},
            endpoints={
                **common,
                "keys": [{"env": "ENDPOINT_KEY"}],
                "topics": {"invoice.sent": {}},
                "egress": ["127.0.0.0/8"],
            },
            retention={"done_s": 30, "attempt_s": 30},
            web={"port": self._port, "admin_token": {"env": "ADMIN_TOKEN"}},
        )

    async def _run_round(self, number: int, browser: httpx.AsyncClient) -> None:
        self._configure(number + 1)
        self._replica.signal(signal.SIGHUP)
        self._receivers.collector_fails = number % 2 == 1
        tenant = f"tenant-{number}-"
        await self._connection.execute(_ADD_ENDPOINTS, (tenant, self._receivers.unreliable, _TENANTS))
        for first in range(number * ROUND_JOBS, (number + 1) * ROUND_JOBS, _BATCH_JOBS):
            await self._wait_until_delivered(first - _MAX_BACKLOG)
            batch = {"first": first, "last": first + _BATCH_JOBS - 1, "tenant": tenant, "tenants": _TENANTS}
            await self._connection.execute(_INSERT, batch)
        for page in _PAGES:
            self._receivers.counts["pages"] += (await browser.get(page)).is_success
        self._receivers.counts["lost database connections"] += (await self._connection.execute(_DISCONNECT)).rowcount

    async def _wait_until_delivered(self, jobs: int) -> None:
        def is_reached() -> bool:
            assert self._replica.is_alive, self._installation.log_tails()
            return self._receivers.counts["delivered"] >= jobs

        # A job whose claim was lost with its database connection may have to wait for its lease to expire.
        await eventually(is_reached, f"{jobs} deliveries", within_s=300)

    async def _sample(self, peak: Peak) -> None:
        process = Path(f"/proc/{self._replica.process.pid}")
        while True:
            with contextlib.suppress(OSError):  # `_wait_until_delivered` reports a replica that has ended
                pages = int((process / "statm").read_text().split()[1])
                peak.mib = max(peak.mib, pages * resource.getpagesize() / 2**20)
                peak.descriptors = max(peak.descriptors, len(list((process / "fd").iterdir())))
            await asyncio.sleep(0.1)
