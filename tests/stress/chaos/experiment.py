"""Sets up the servers, poolers, databases, receiver and replicas that a chaos plan specifies."""

import asyncio
import contextlib
import ssl
import time
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

import trustme
from psycopg.conninfo import make_conninfo

from relay.local.sandbox import Sandbox
from tests.stress.chaos import settings, stalls
from tests.stress.chaos.balancer import Balancer
from tests.stress.chaos.database_list import DatabaseList
from tests.stress.chaos.databases import LISTENER, LOGIN, AppDatabase, Server
from tests.stress.chaos.fleet import CronFleet, Fleet
from tests.stress.chaos.liveness import Exemption, Journal
from tests.stress.chaos.operators import Operators
from tests.stress.chaos.oracle import FaultWindow
from tests.stress.chaos.plan import DEADLINE_S, Plan
from tests.stress.chaos.responder import Responder
from tests.support.configuration import Groups, merge_groups
from tests.support.environment import new_sandbox
from tests.support.installation import Installation
from tests.support.latency_proxy import add_latency
from tests.support.pooler import pgbouncer
from tests.support.ports import free_port
from tests.support.postgres import Postgres
from tests.support.receiver import Receiver

#: After an error, a replica's loop retries within 7.5 s (5 s plus 50% jitter).
RECONNECT_S = 8.0
# A crash should catch claims that are only in memory. By default, the WAL writer would flush them within 0.2 s.
_SERVER = {"fsync": "off", "wal_writer_delay": "10s", "max_connections": "500"}
# A database can be dropped only when the pooler has closed its idle connections.
_POOLER = f"server_idle_timeout = 2\n[users]\n{LISTENER} = pool_mode=session\n"


@dataclass
class Experiment:
    """The components of a chaos run. `members` grows as databases join. `listing` is None with a single database."""

    plan: Plan
    installation: Installation
    servers: list[Server]
    members: list[AppDatabase]
    listing: DatabaseList | None
    responder: Responder
    balancer: Balancer
    fleet: Fleet
    operators: Operators
    journal: Journal

    def served(self, server: Server | None = None) -> list[AppDatabase]:
        """Returns the databases that have not been permanently removed, optionally only those on `server`."""
        return [each for each in self.members if not each.left and server in (None, each.server)]

    @contextlib.contextmanager
    def excused(self, server: Server) -> Iterator[None]:
        """Exempts a server's jobs from their delay bounds until `RECONNECT_S` after the context exits."""
        # Every `relay run --until-idle` process reads the list at startup, so all databases depend on its server.
        has_list = server is self.servers[0] and self.plan.has("until_idle")
        excuses = [
            Exemption(time.monotonic(), database=each.name) for each in self.served(None if has_list else server)
        ]
        self.journal.excuses += excuses
        try:
            yield
        finally:
            for each in excuses:
                each.ended_s = time.monotonic() + RECONNECT_S

    @contextlib.asynccontextmanager
    async def outage(self, server: Server, since: datetime | None = None) -> AsyncIterator[None]:
        """Holds the server's fault lock and records a period in which no replica can write outcomes to that server."""
        async with server.turn:
            began = since or datetime.now(UTC)
            yield
            for member in self.members:
                if member.server is server:
                    member.blows.append(FaultWindow("%", began, datetime.now(UTC)))


@contextlib.asynccontextmanager
async def start_experiment(installation: Installation, folder: Path, plan: Plan) -> AsyncIterator[Experiment]:
    """Yields the experiment after syncing and starting the replicas. The producers have not started yet."""
    async with contextlib.AsyncExitStack() as stack:
        # Slow commits require fsync. With the data directory in memory, a commit still takes only `commit_ms`.
        new_home = new_sandbox if plan.has("slow_commits") else Sandbox
        homes = [stack.enter_context(new_home()) for _ in range(3 if plan.has("databases") else 1)]
        servers = [_server(stack, home, plan) for home in homes]
        poolers = await stack.enter_async_context(contextlib.AsyncExitStack())
        await asyncio.gather(*(server.prepare(plan) for server in servers))
        shaped = settings.templated_destinations(plan)
        responder = Responder(plan.seed, hang_s=1.3 * DEADLINE_S, slow_s=0.6 * DEADLINE_S, shaped=shaped)
        tls, ca_file = _tls(folder) if plan.has("https") else (None, None)
        receiver = await stack.enter_async_context(Receiver(responder, tls=tls, cancels=True))
        balancer, journal = Balancer(f"{plan.seed}-balancer"), Journal()
        stack.push_async_callback((await balancer.start()).cleanup)
        origin = f"{'https' if tls else 'http'}://127.0.0.1:{receiver.port}"
        make = partial(AppDatabase, plan=plan, journal=journal, origin=origin, wake=balancer.wake)
        listing = DatabaseList(servers, make, journal) if plan.has("databases") else None
        if listing is None:
            members = [make("", servers[0])]
            await members[0].create()
            dsn = partial(servers[0].dsn, members[0].dbname)
            where: Groups = {"database": {"dsn": dsn(), "listen_dsn": dsn(LISTENER)}}
        else:
            await listing.begin(plan.quiet_databases)
            members, where = listing.members, {"databases": listing.settings}
        stack.callback(lambda: [each.close() for each in members])

        def groups(**state: object) -> Groups:
            return merge_groups(settings.build_config(plan, origin, ca_file, **state), where)

        kind = CronFleet if plan.has("until_idle") else Fleet
        fleet = kind(installation, plan, groups, balancer.port, folder / "commands.txt")
        stack.push_async_callback(fleet.close)
        balancer.ready = fleet.ready
        await installation.succeed("sync")
        for name in fleet.names:
            await fleet.start(name)
        stack.callback(asyncio.create_task(stalls.watch(fleet.pids, journal.stalls)).cancel)
        operators = Operators(fleet, journal, commands_wake=plan.commands_wake)
        experiment = Experiment(
            plan, installation, servers, members, listing, responder, balancer, fleet, operators, journal
        )
        for home, server in zip(homes, servers, strict=True) if plan.has("pooler") else ():
            stack.callback(asyncio.create_task(_restart_pooler(experiment, poolers, home, server)).cancel)
        yield experiment


def _server(stack: contextlib.AsyncExitStack, home: Sandbox, plan: Plan) -> Server:
    # PostgreSQL ignores commit_delay without fsync.
    slow = {"fsync": "on", "commit_delay": str(1000 * plan.commit_ms), "commit_siblings": "0"}
    options = (_SERVER | slow) if plan.has("slow_commits") else _SERVER
    postgres = stack.enter_context(Postgres(home, tcp=True, options=options))
    round_trip_ms = plan.round_trip_ms if plan.has("distance") else 0
    far_port = stack.enter_context(add_latency(home, postgres.port, round_trip_ms))
    server = Server(postgres, free_port() if plan.has("pooler") else far_port, far_port)
    if plan.has("pooler"):
        _start_pooler(stack, home, server)
    return server


def _start_pooler(stack: contextlib.AsyncExitStack, home: Sandbox, server: Server) -> None:
    far = make_conninfo(server.postgres.dsn(), port=server.far_port)
    stack.enter_context(pgbouncer(home, far, (LOGIN, LISTENER), further=_POOLER, port=server.port))


async def _restart_pooler(
    experiment: Experiment, stack: contextlib.AsyncExitStack, home: Sandbox, server: Server
) -> None:
    """Restarts PgBouncer after a crash, and records an outage. Version 1.18 can crash on an aborted cancel request."""
    while True:
        began = datetime.now(UTC)
        await asyncio.sleep(0.5)
        try:
            (await asyncio.open_connection("127.0.0.1", server.port))[1].close()
        except ConnectionRefusedError:
            print("the pooler has crashed, and is started again")
            with experiment.excused(server):
                async with experiment.outage(server, since=began):
                    await asyncio.to_thread(_start_pooler, stack, home, server)


def _tls(folder: Path) -> tuple[ssl.SSLContext, Path]:
    """Returns the receiver's TLS context and the path of its CA certificate."""
    authority, context = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority.issue_cert("127.0.0.1").configure_cert(context)
    authority.cert_pem.write_to_path(folder / "ca.pem")
    return context, folder / "ca.pem"
