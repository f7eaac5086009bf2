"""A long-lived relay with one healthy and many misbehaving receivers, to show that those delay no other receiver."""

import asyncio
import base64
import re
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import TypedDict, Unpack

from tests.support.installation import Replica
from tests.support.queries import Connection as DatabaseConnection
from tests.support.queries import rows, until, value
from tests.support.receiver import Connection, Handler, Receiver

GROWTH_KIB = 30 * 1024  # maximum growth of the relay's peak memory, over all tests
GOOD_JOBS = 3  # jobs for the healthy destination that accompany each insert for a misbehaving one
BUGS = ("attempt_crashed", "loop_crashed", "lane_healed", "outcomes_not_written")
BASE_SETTINGS: dict[str, object] = {
    "deadline_s": 60,
    "connect_timeout_s": 50,
    "retry": {"base_s": 0.02, "factor": 1, "cap_s": 0.05},
}
# Use these only for attempts that must time out. On a busy machine, other attempts could exceed them too.
SHORT_DEADLINE, SHORT_CONNECT = {"deadline_s": 0.5}, {"connect_timeout_s": 0.3}

NEW_SECRET = "whsec_" + base64.b64encode(bytes(range(64))).decode()

Attempt = tuple[str, int | None]
HostileSettings = Mapping[str, Mapping[str, object]]  # name -> settings


class Row(TypedDict, total=False):
    """The columns that a test sets. Without a payload or a body, the payload is `{}`."""

    payload: str
    body: bytes
    content_type: str
    idempotency_key: str


@dataclass(frozen=True)
class Result:
    """A finished job: its status, its attempt count, and the error class and HTTP status of each failed attempt."""

    job: int
    status: str
    attempts: int
    failed: list[Attempt]


class HostileDestination:
    """A destination with a misbehaving receiver. `handler` runs for each connection."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.handler: Handler | None = None
        self.receiver: Receiver

    @property
    def connections(self) -> list[Connection]:
        """All connections that were accepted."""
        return self.receiver.connections

    async def serve(self, connection: Connection) -> None:
        """Runs the handler; without one, closes the connection."""
        if self.handler is not None:
            await self.handler(connection)


class Receivers:
    """The relay process and its destinations."""

    def __init__(
        self, replica: Replica, database: DatabaseConnection, destinations: Mapping[str, HostileDestination]
    ) -> None:
        self.replica = replica
        self.database = database
        self._destinations = dict(destinations)
        self._started_kib = 0
        self._seen = 0  # number of the replica's log events already checked after earlier tests

    def destination(self, name: str | None = None, *, kind: str = "plain") -> HostileDestination:
        """Returns the destination with this name, or one of this kind that no test has used."""
        if name is not None:
            return self._destinations[name]
        return self._destinations.pop(next(each for each in self._destinations if each.startswith(f"{kind}-")))

    async def job(
        self, destination: HostileDestination, *, max_attempts: int = 1, count: int = 1, **row: Unpack[Row]
    ) -> list[int]:
        """Inserts `count` jobs for `destination` and returns their ids. Also inserts GOOD_JOBS jobs for `good`."""
        payload = row.get("payload", None if "body" in row else "{}")
        found = await rows(
            self.database,
            "WITH good AS (INSERT INTO outbox.job (topic, destination, payload)"
            "              SELECT 'good', 'good', '{}' FROM generate_series(1, %s))"
            " INSERT INTO outbox.job (topic, destination, max_attempts, payload, body, content_type, idempotency_key)"
            " SELECT 'hostile', %s, %s, %s::json, %s::bytea, %s, %s FROM generate_series(1, %s) RETURNING id",
            GOOD_JOBS,
            destination.name,
            max_attempts,
            payload,
            row.get("body"),
            row.get("content_type"),
            row.get("idempotency_key"),
            count,
        )
        return [number for [number] in found]

    async def result(self, job: int) -> Result:
        """Waits until the job is done or dead and all jobs for `good` are done, and returns the job's result."""
        await until(self.database, "SELECT status IN ('done', 'dead') FROM outbox.job WHERE id = %s", job)
        await until(
            self.database, "SELECT count(*) = 0 FROM outbox.job WHERE destination = 'good' AND status <> 'done'"
        )
        [(status, attempts)] = await rows(self.database, "SELECT status, attempts FROM outbox.job WHERE id = %s", job)
        return Result(job, status, attempts, await self.failed(job))

    async def failed(self, job: int) -> list[Attempt]:
        """Returns the failed attempts of a job so far."""
        found = await rows(
            self.database, "SELECT error_class, status FROM outbox.attempt WHERE job_id = %s ORDER BY claim", job
        )
        return [(error_class, status) for error_class, status in found]

    async def detail(self, job: int) -> str:
        """Returns the detail of a job's last failed attempt."""
        query = "SELECT detail FROM outbox.attempt WHERE job_id = %s ORDER BY claim DESC LIMIT 1"
        return str(await value(self.database, query, job))

    async def deliver(
        self, destination: HostileDestination, handler: Handler | None, *, max_attempts: int = 1, **row: Unpack[Row]
    ) -> Result:
        """Sends one job to a destination with this handler, and returns the result."""
        destination.handler = handler
        [job] = await self.job(destination, max_attempts=max_attempts, **row)
        return await self.result(job)

    async def delays_nobody(
        self, destination: HostileDestination, handler: Handler | None, *, count: int = 1, **row: Unpack[Row]
    ) -> bool:
        """Returns whether a later job for `good` is delivered before any job of `destination` finishes.

        Afterward, aborts the destination's connections.
        """
        destination.handler = handler
        jobs = await self.job(destination, count=count, **row)
        await until(self.database, "SELECT bool_or(attempts > 0) FROM outbox.job WHERE id = ANY (%s)", jobs)
        await self._good_delivery()
        ended = await value(self.database, "SELECT count(finished_at) FROM outbox.job WHERE id = ANY (%s)", jobs)
        destination.handler = None
        for connection in destination.connections:
            connection.writer.transport.abort()
        return ended == 0

    async def warm(self) -> None:
        """Delivers one job to `good` as a warm-up, and records the baseline for peak memory."""
        await self._good_delivery()
        self._started_kib = self._peak_kib()

    async def assert_healthy(self) -> None:
        """Asserts that the misbehaving receivers have not harmed the replica.

        The replica must still deliver, have logged no internal error, have needed only one attempt per job for `good`,
        and have stayed within the memory limit.
        """
        await self._good_delivery()
        assert self.replica.process.poll() is None
        assert self.replica.stray == []
        new, self._seen = self.replica.events[self._seen :], len(self.replica.events)
        assert [each for each in new if each["event"] in BUGS] == []
        affected = "SELECT count(*) FROM outbox.job WHERE destination = 'good' AND (attempts, claims) <> (1, 1)"
        assert await value(self.database, affected) == 0
        assert self._peak_kib() - self._started_kib < GROWTH_KIB

    async def _good_delivery(self) -> None:
        insert = "INSERT INTO outbox.job (topic, destination, payload) VALUES ('good', 'good', '{}') RETURNING id"
        job = await value(self.database, insert)
        await until(self.database, "SELECT status = 'done' FROM outbox.job WHERE id = %s", job)

    def _peak_kib(self) -> int:
        status = Path(f"/proc/{self.replica.process.pid}/status").read_text()
        found = re.search(r"VmHWM:\s+(\d+) kB", status)
        assert found is not None, status
        return int(found[1])


async def never() -> None:
    """Waits until the receiver's task is canceled."""
    await asyncio.Event().wait()
