"""Starts and connects the servers, receivers, replicas and application of the soak test."""

import asyncio
import contextlib
import shutil
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass
from pathlib import Path

import aiohttp
from psycopg.conninfo import make_conninfo

from relay.local.sandbox import Sandbox
from tests.stress.soak.application import Application
from tests.stress.soak.phases import TENANTS
from tests.stress.soak.prometheus import Prometheus
from tests.stress.soak.receivers import SECRETS, Receivers
from tests.stress.soak.replicas import REPLICAS, Replicas
from tests.support.databases import run
from tests.support.installation import Installation
from tests.support.next_release import build_next_version
from tests.support.pooler import pgbouncer
from tests.support.ports import free_port
from tests.support.standby import ReplicationPair, replication_pair
from tests.support.telemetry.collector import Collector

_DATABASE = "shop"
_STANDBY_MS = 3


class Pooler:
    """The application's PgBouncer, which keeps the same port across restarts."""

    def __init__(self, sandbox: Sandbox) -> None:
        self._sandbox, self._port, self._running = sandbox, free_port(), contextlib.ExitStack()

    def lead_to(self, servers: ReplicationPair) -> str:
        """Restarts PgBouncer so that it points to the current primary. Returns the application's connection string."""
        self.stop()
        started = pgbouncer(self._sandbox, servers.primary.dsn(_DATABASE), ["shop"], port=self._port)
        return make_conninfo(self._running.enter_context(started), user="shop")

    def stop(self) -> None:
        """Stops PgBouncer if it is running."""
        self._running.close()


@dataclass
class Production:
    """All components of the soak test. `dsn` connects as the superuser to whichever server is the primary."""

    dsn: str
    servers: ReplicationPair
    pooler: Pooler
    application: Application
    receivers: Receivers
    replicas: Replicas
    collector: Collector
    prometheus: Prometheus | None
    next_version: Path

    async def announce_replicas(self) -> None:
        """Points Prometheus at the serving replicas, and waits until it scrapes all of them."""
        if self.prometheus:
            await self.prometheus.scrape([self.replicas.ports[each.name] for each in self.replicas.serving])


@contextlib.asynccontextmanager
async def start_production(logs: Path, seed: int, *, alerts: bool) -> AsyncIterator[Production]:
    """Starts all components and yields them once the replicas are ready. On exit, all logs are in the folder `logs`."""
    async with contextlib.AsyncExitStack() as stack:
        servers = stack.enter_context(replication_pair(synchronous=True, round_trip_ms=_STANDBY_MS))
        collector = await stack.enter_async_context(Collector())
        sandbox = stack.enter_context(Sandbox())
        homes = [servers.primary.data_dir.parent, servers.standby.data_dir.parent, sandbox.path]
        stack.callback(_copy_logs, homes, logs)
        http = await stack.enter_async_context(aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(20)))
        receivers = Receivers(logs / "receivers")
        await stack.enter_async_context(receivers.running())
        servers.primary.create_database(_DATABASE)
        dsn = servers.dsn(_DATABASE)
        # The replicas get their own folder, because `_copy_logs` cannot copy their logs, which are named pipes.
        (folder := sandbox.path / "relay").mkdir()
        installation = Installation(sandbox, folder, make_conninfo(dsn, user="relay"), fresh=True)
        stack.callback(_write_logs, installation, logs)
        replicas = Replicas(await stack.enter_async_context(installation), http)
        replicas.configure(receivers, collector)
        await replicas.migrate(dsn)
        await run(dsn, Path(__file__).with_name("ledger.sql").read_text())
        await replicas.command("sync")
        for each in TENANTS:
            await run(dsn, "SELECT outbox.add_endpoint(%s, %s, secret => %s)", each, receivers.url(each), SECRETS[each])
        await asyncio.gather(*(replicas.start() for _ in range(REPLICAS)))
        pooler = Pooler(sandbox)
        stack.callback(pooler.stop)
        application = Application(pooler.lead_to(servers), seed)
        prometheus = Prometheus(sandbox, logs, http) if alerts else None
        later = build_next_version(sandbox.path / "next", old_replicas="may run")
        production = Production(dsn, servers, pooler, application, receivers, replicas, collector, prometheus, later)
        await production.announce_replicas()
        yield production


def _write_logs(installation: Installation, logs: Path) -> None:
    for replica in installation.replicas:
        (logs / f"{replica.name}.log").write_text(replica.log)


def _copy_logs(homes: Sequence[Path], logs: Path) -> None:
    for number, home in enumerate(homes, 1):
        for log in home.glob("*.log"):
            shutil.copy(log, logs / f"{log.stem}-{number}.log")
