"""`relay demo`: runs a shop, a receiver and two replicas on a private PostgreSQL, and kills one replica halfway."""

import asyncio
import signal
import time
from dataclasses import dataclass, field
from json import dumps

import psycopg
from psycopg.rows import TupleRow

from relay.demo.endpoints.report import Summary as TenantsSummary
from relay.demo.endpoints.scenario import TenantsDemo
from relay.demo.final_report import format_report
from relay.demo.fleet import LEASE_S, Fleet, configuration
from relay.demo.producer import Producer, create_shop
from relay.demo.report import Counters, JobRow, Summary, job_states
from relay.demo.view import View, open_view
from relay.local.postgres import Postgres, unset_libpq_variables
from relay.local.sandbox import Sandbox
from relay.text.counts import pluralize

GRACE_S = 30.0
TICK_S = 0.25
QUIET_FRACTION = 0.3
MAX_QUIET_S = 4.0
VICTIM = "replica-1"
INTERRUPTED = 130

ROWS = "SELECT outbox.position_of(j), destination, entity_key, idempotency_key, status FROM outbox.job j"
STATUSES = "SELECT status, count(*) FROM outbox.job GROUP BY status"
RUNNING = "SELECT count(*) FROM outbox.job WHERE status = 'running' AND starts_with(locked_by, %s)"

Connection = psycopg.AsyncConnection[TupleRow]


def run(seconds: int, json: bool, *, tenants: bool = False) -> int:  # noqa: FBT001 - mirrors the --json flag
    """Runs the demo for `seconds`, plus up to 30 s to deliver the remaining jobs, and returns the exit code.

    The code is 0 if no job was lost or out of order, every signature was valid and only the poison job is dead. It is 1
    if a guarantee was violated or the run was inconclusive, and 130 if the demo was interrupted.

    If `json` is true, the last line of output is the summary as a JSON object. If `tenants` is true, the scenario in
    `relay.demo.endpoints` runs instead. Raises RelayError if a process fails.
    """
    # Restore the SIGINT handler: a process that a shell script starts in the background ignores SIGINT.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    unset_libpq_variables()
    try:
        with Sandbox() as sandbox:
            print("starting PostgreSQL, two replicas, a receiver and a shop ...", flush=True)
            with Postgres(sandbox) as postgres, open_view(plain=json) as view:
                summary: Summary | TenantsSummary
                if tenants:
                    summary = asyncio.run(TenantsDemo(sandbox, postgres, view, seconds).run())
                else:
                    summary = asyncio.run(Demo(sandbox, postgres, view, seconds).run())
    except KeyboardInterrupt:
        print("interrupted; every process was stopped and every file removed", flush=True)
        return INTERRUPTED
    print(f"\n{format_report(summary)}", flush=True)
    if json:
        print(dumps(summary.as_json()), flush=True)
    return 0 if summary.passed else 1


@dataclass
class Demo:
    """One run of the default demo. `orphaned` is the number of jobs that the killed replica left in flight."""

    sandbox: Sandbox
    postgres: Postgres
    view: View
    seconds: int
    counters: Counters = field(default_factory=Counters)
    orphaned: int = 0

    async def run(self) -> Summary:
        """Runs the demo and returns its summary."""
        dsn = self.postgres.create_database("demo")
        fleet = Fleet(self.sandbox, dsn)
        await fleet.start_receiver(configuration)
        fleet.run_command("migrate")
        fleet.run_command("sync")
        await create_shop(dsn)
        async with await psycopg.AsyncConnection.connect(dsn, autocommit=True) as connection:
            await fleet.start_replicas(connection, VICTIM, "replica-2")
            start_s = time.monotonic()
            quiet_s = min(QUIET_FRACTION * self.seconds, MAX_QUIET_S)
            producer = Producer(dsn, self.counters, start_s + self.seconds - quiet_s)
            writers = asyncio.create_task(producer.run())
            try:
                await self._watch(fleet, connection, start_s, writers)
            finally:
                writers.cancel()
            await fleet.stop_replicas()
            self._collect(fleet)
            return self.counters.summary(
                await _fetch_jobs(connection),
                killed_replicas=1,
                postgres=await _fetch_value(connection, "SHOW server_version"),
            )

    async def _watch(self, fleet: Fleet, connection: Connection, start_s: float, writers: asyncio.Task[None]) -> None:
        """Shows progress, kills a replica halfway, and returns when all jobs are finished or the grace period ends."""
        killed = stopped = False
        while True:
            fleet.check_running()
            if writers.done() and not stopped:
                writers.result()
                stopped = True
                self.view.note("the shop has stopped; delivering the remaining jobs until the demo ends")
            self._collect(fleet)
            elapsed_s = time.monotonic() - start_s
            if not killed and elapsed_s >= self.seconds / 2:
                killed = True
                await self._kill_and_replace(fleet, connection)
            await self._show(connection, elapsed_s)
            if killed and stopped and elapsed_s >= self.seconds and await self._finished(connection):
                return
            if elapsed_s >= self.seconds + GRACE_S:
                return
            await asyncio.sleep(TICK_S)

    async def _kill_and_replace(self, fleet: Fleet, connection: Connection) -> None:
        fleet.kill_replica(VICTIM)
        self.orphaned = int(await _fetch_value(connection, RUNNING, VICTIM))
        self.view.note(f"{VICTIM} was killed with {pluralize(self.orphaned, 'job')} in flight; replica-3 replaces it")
        if self.orphaned:
            self.view.note(f"waiting for its {LEASE_S} s lease to expire so that other replicas can take over its jobs")
        fleet.start_replica("replica-3")

    async def _show(self, connection: Connection, elapsed_s: float) -> None:
        cursor = await connection.execute(STATUSES.encode())
        jobs = {str(status): int(number) for status, number in await cursor.fetchall()}
        if self.orphaned:
            remaining = int(await _fetch_value(connection, RUNNING, VICTIM))
            if remaining == 0:
                self.view.note(f"the other replicas have taken over {pluralize(self.orphaned, 'job')} from {VICTIM}")
                self.orphaned = 0
        self.view.show(elapsed_s, self.counters, jobs)

    def _collect(self, fleet: Fleet) -> None:
        for request in fleet.read_requests():
            self.counters.record_request(request)

    async def _finished(self, connection: Connection) -> bool:
        return "unfinished" not in job_states(await _fetch_jobs(connection)).values()


async def _fetch_jobs(connection: Connection) -> list[JobRow]:
    cursor = await connection.execute(ROWS.encode())
    return [JobRow(*row) for row in await cursor.fetchall()]


async def _fetch_value(connection: Connection, query: str, *parameters: str) -> str:
    cursor = await connection.execute(query.encode(), parameters or None)
    row = await cursor.fetchone()
    return str(row[0]) if row else ""
