"""Background traffic for the fault injection tests, from two producers through two replicas, and its final checks."""

import asyncio
import math
import time
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass

from psycopg.conninfo import make_conninfo

from relay.database.schema.migrate import migrate
from relay.local.sandbox import Sandbox
from tests.stress.chaos import oracle
from tests.stress.chaos.drain import wait_until_drained
from tests.stress.chaos.producers import LOCKED_ENTITIES, UNLOCKED_ENTITIES, Producer
from tests.stress.chaos.responder import Responder
from tests.stress.chaos.settings import FLAKY_DESTINATIONS, RETRY
from tests.support.configuration import Groups
from tests.support.databases import connected, run
from tests.support.history import INSTALL_HISTORY
from tests.support.installation import SECRET, Installation
from tests.support.postgres import Postgres
from tests.support.proxies.silencing import SilencingProxy
from tests.support.receiver import Receiver
from tests.support.waiting import eventually

REPLICAS = ["replica-a", "replica-b"]
TIMEOUT_S = 120.0
DEADLINE_S, LEASE_S = 0.5, 6.0
STATEMENT_S = 4.0
# Maximum recovery time after a database fault. The client cancels an unanswered statement 2 s after its timeout, and
# abandons it 10 s after that. Loops then retry within 5 s plus 50% jitter, and wait up to 2 s for a connection.
DATABASE_RECOVERY_S = STATEMENT_S + 2.0 + 10.0 + 7.5 + 2.0
# Timeouts and intervals are short, so that many of them elapse during a fault.
_SETTINGS: Groups = {
    "database": {"connect_timeout_s": 2, "statement_timeout_s": STATEMENT_S},
    "replica": {"lease_s": LEASE_S, "poll_s": 0.2, "drain_s": 5.8, "termination_grace_s": 16},
    "retention": {"sweep_s": 0.5},
    "defaults": {"deadline_s": DEADLINE_S, "connect_timeout_s": 0.4, "max_in_flight": 16, "retry": RETRY},
}
_NEVER_LOGGED = ('loop_crashed"', 'attempt_crashed"', SECRET.removeprefix("whsec_"))
_PROBE = "INSERT INTO outbox.job (topic, entity_key, idempotency_key, payload) VALUES ('event', %s, %s, '{}')"
# Attempts that got no response, although the request may have reached the receiver.
_ATTEMPTS_WITHOUT_RESPONSE = (
    "SELECT job_id, attempt, extract(epoch FROM failed_at)::float8 FROM outbox.attempt WHERE status IS NULL"
)


@dataclass
class Traffic:
    """The running producers, replicas and receiver. Producers and the oracle use `dsn`, which bypasses the faults."""

    dsn: str
    server: Postgres
    installation: Installation
    receiver: Receiver
    responder: Responder
    producers: list[Producer]
    probes: int = 0

    async def flows(self, number: int = 100) -> None:
        """Waits until `number` more requests have arrived."""
        wanted = len(self.responder.arrivals) + number
        await eventually(lambda: len(self.responder.arrivals) >= wanted, "more requests", within_s=TIMEOUT_S)

    async def says(self, event: str) -> None:
        """Waits until a replica has logged `event`."""
        await eventually(lambda: self.installation.logged(event), event, within_s=TIMEOUT_S)

    async def recovers(self, within_s: float) -> str:
        """Checks that both destinations accept a new job within `within_s`. Returns a line for the report."""
        self.probes += 1
        since_s, key = time.monotonic(), f"probe-{self.probes}"

        def is_delivered() -> bool:
            return {a.destination for a in self.responder.arrivals if a.key == key and a.status == 204} == set(
                FLAKY_DESTINATIONS
            )

        await run(self.dsn, _PROBE, key, key)
        await eventually(is_delivered, "a new job to arrive", within_s=round(since_s + within_s - time.monotonic(), 2))
        return f"recovered in {time.monotonic() - since_s:.1f} s (bound {within_s:g} s)"

    async def verify(self, *, closes_lost: bool = False) -> str:
        """Stops the producers, waits for the outbox to drain and runs the oracle. Returns a line for the report.

        Set `closes_lost` if the fault may have kept the receiver from noticing that a replica closed a connection. A
        request then counts as open only until its deadline; see `_close_given_up`.
        """
        for producer in self.producers:
            producer.stopping = True
        self.responder.calm = True
        await wait_until_drained(self.dsn, redrives=True)
        without_response = await run(self.dsn, _ATTEMPTS_WITHOUT_RESPONSE)
        if closes_lost:
            self._close_given_up(without_response)
        healed = len(self.installation.logged("lane_healed"))
        result = oracle.RunResult(seed=0, healed=healed, in_flight_at_kills=len(without_response))
        async with connected(self.dsn) as connection:
            await oracle.check(connection, self.responder.arrivals, result)
        assert not result.faults, "\n".join(result.faults[:20])
        logged = [line for line in self.installation.log.splitlines() if any(text in line for text in _NEVER_LOGGED)]
        assert not logged, "\n".join(logged)
        assert all(replica.is_alive for replica in self.installation.replicas), "a replica has ended"
        return f"{result.jobs} jobs, {result.duplicates} duplicates (bound {len(without_response)})"

    def _close_given_up(self, without_response: list[tuple]) -> None:
        """Marks each request as closed by its deadline, or by the time its replica recorded that it got no response.

        The recorded time can be the earlier one, because packet loss can delay a request's arrival until its deadline.
        """
        to_monotonic_s = time.monotonic() - time.time()
        for each in self.responder.arrivals:
            times_s = [at_s + to_monotonic_s for *key, at_s in without_response if key == [each.sequence, each.attempt]]
            # A redrive reuses attempt numbers, so ignore records from before this request began.
            recorded_s = [at_s for at_s in times_s if at_s >= each.began_s]
            each.closed_s = min(each.closed_s or math.inf, each.began_s + DEADLINE_S, *recorded_s)


@asynccontextmanager
async def start_traffic(
    sandbox: Sandbox,
    server: Postgres,
    dsn: str,
    *,
    host: str = "127.0.0.1",
    port: int | None = None,
    receivers: SilencingProxy | None = None,
    defaults: Mapping[str, str] | None = None,
) -> AsyncIterator[Traffic]:
    """Starts producers, replicas and a receiver for the empty database at `dsn`.

    The replicas connect to the database at `host` and `port`, as a role whose default session settings are `defaults`.
    They reach the receiver through the proxy `receivers`, if one is given.
    """
    await _prepare(dsn, defaults or {})
    of_relay = make_conninfo(dsn, user="relay_faults", host=host, port=port or server.port)
    installation = Installation(sandbox, sandbox.path, of_relay, fresh=True)
    responder = Responder(seed=1, hang_s=2 * DEADLINE_S)
    producers = [Producer(dsn, f"{n}") for n in range(2)]
    async with Receiver(responder, cancels=True) as receiver, asyncio.TaskGroup() as group:
        if receivers is not None:
            receivers.to = receiver.port
        try:
            await _start(installation, (receivers or receiver).port)
            for producer in producers:
                group.create_task(producer.run())
            yield Traffic(dsn, server, installation, receiver, responder, producers)
        finally:
            for producer in producers:
                producer.stopping = True
            print(installation.log_tails())  # pytest shows it for a failed test
            await installation.kill_all()


async def _prepare(dsn: str, defaults: Mapping[str, str]) -> None:
    await migrate(dsn)
    async with connected(dsn) as connection:
        await connection.execute(INSTALL_HISTORY)
        await connection.execute(b"CREATE ROLE relay_faults LOGIN IN ROLE outbox_relay")
        for name, value in defaults.items():
            await connection.execute(f"ALTER ROLE relay_faults SET {name} = '{value}'".encode())
        await connection.execute(
            b"INSERT INTO chaos.entity SELECT unnest(%s::text[])", [LOCKED_ENTITIES + UNLOCKED_ENTITIES]
        )


async def _start(installation: Installation, port: int) -> None:
    destinations = {
        name: {"url": f"http://127.0.0.1:{port}/{name}", "topics": ["event"], "on_dead": name}
        for name in FLAKY_DESTINATIONS
    }
    installation.base_settings, installation.groups = {}, _SETTINGS
    installation.configure(destinations)
    await installation.succeed("sync")
    for name in REPLICAS:
        installation.configure_one(name, destinations, defaults={"headers": {"X-Replica": name}})
    await asyncio.gather(*map(installation.start, REPLICAS))
