"""Helpers that insert, claim and read jobs in the store tests."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Literal

from psycopg import sql
from psycopg.rows import dict_row

from relay.database.statements import SQL
from relay.model.claim import START, ClaimRange, Cursor, ReclaimedJob, SettleResult
from relay.model.delivery import AttemptError, ErrorClass, Job, Settlement
from relay.model.destination import Destination, RetryPolicy
from tests.support.engine.store import Store
from tests.support.queries import Connection

LEASE_S = 60.0
TRACE = "4bf92f3577b34da6a3ce929d0e0e4736"
FAILURE = AttemptError(ErrorClass.STATUS, "answered 503", 0.25, status=503, response=b"\x00busy", trace_id=TRACE)


@dataclass(frozen=True)
class Jobs:
    """Inserts and reads rows of `outbox.job` through a superuser connection in autocommit mode."""

    connection: Connection

    async def add(self, entity_key: str | None = None, destination: str | None = "a", **columns: object) -> int:
        """Inserts one job, due immediately unless `columns` sets another time. Returns its id."""
        [id_] = await self.add_many(1, entity_key, destination, **columns)
        return id_

    async def add_many(
        self, count: int, entity_key: str | None = None, destination: str | None = "a", **columns: object
    ) -> list[int]:
        """Inserts `count` identical jobs in one statement. Returns their ids."""
        values = {"destination": destination, "topic": "t", "entity_key": entity_key, **columns}
        if "body" not in values:
            values.setdefault("payload", "{}")
        statement = sql.SQL(
            "INSERT INTO outbox.job ({}) OVERRIDING SYSTEM VALUE SELECT {} FROM generate_series(1, {}) RETURNING id"
        ).format(
            sql.SQL(", ").join(map(sql.Identifier, values)),
            sql.SQL(", ").join(v if isinstance(v, sql.SQL) else sql.Literal(v) for v in values.values()),
            count,
        )
        return [row[0] for row in await (await self.connection.execute(statement)).fetchall()]

    async def skip_id(self) -> int:
        """Consumes and returns a job id, as an uncommitted insert would."""
        return int(await self.value("SELECT nextval('outbox.job_id_seq')"))

    async def change(self, id_: int, assignments: str) -> None:
        """Updates one row directly."""
        await self.connection.execute(b"UPDATE outbox.job SET " + assignments.encode() + b" WHERE id = %s", [id_])

    async def row(self, id_: int) -> dict[str, Any]:
        """Returns one row as a dictionary."""
        async with self.connection.cursor(row_factory=dict_row) as cursor:
            [row] = await (await cursor.execute("SELECT * FROM outbox.job WHERE id = %s", [id_])).fetchall()
        return row

    async def replica(self, id_: int) -> str | None:
        """Returns the replica name in a job's `locked_by`, without the statement number that follows the name."""
        found = await self.value("SELECT split_part(locked_by, ' ', 1) FROM outbox.job WHERE id = %s", id_)
        return None if found is None else str(found)

    async def forget(self, *ids: int) -> None:
        """Undoes the last claim of these jobs, as if a database crash had lost the commit."""
        await self.connection.execute(
            "UPDATE outbox.job SET status = 'pending', locked_by = NULL, locked_until = NULL, claims = claims - 1,"
            " attempts = attempts - 1 WHERE id = ANY (%s)",
            [list(ids)],
        )

    async def statuses(self, *ids: int) -> list[str]:
        """Returns the statuses of the given jobs, or of all jobs if none are given, ordered by id."""
        found = await self.connection.execute(
            "SELECT status FROM outbox.job WHERE id = ANY (%s) OR cardinality(%s::bigint[]) = 0 ORDER BY id",
            [list(ids), list(ids)],
        )
        return [row[0] for row in await found.fetchall()]

    async def count(self, status: str) -> int:
        """Counts the jobs with this status."""
        return int(await self.value("SELECT count(*) FROM outbox.job WHERE status = %s", status))

    async def value(self, statement: str, *parameters: object) -> Any:
        """Returns the first column of the first row."""
        row = await (await self.connection.execute(statement.encode(), parameters or None)).fetchone()
        return row and row[0]

    async def stranded(self) -> list[tuple[str, str]]:
        """Returns the lanes whose first job is blocked while no job is running. A correct relay leaves none."""
        found = await self.connection.execute(
            """SELECT destination, entity_key
                 FROM (SELECT DISTINCT ON (destination, entity_key) destination, entity_key, status,
                              bool_or(status = 'running') OVER (PARTITION BY destination, entity_key) AS runs
                         FROM outbox.job
                        WHERE holds_lane AND entity_key IS NOT NULL
                        ORDER BY destination, entity_key, outbox.position_of(job)) head
                WHERE status = 'blocked' AND NOT runs"""
        )
        return await found.fetchall()


def ranges(
    destination: str = "a",
    *,
    free: int = 64,
    width: int = 64,
    priorities: Sequence[int] = (0, 1, 2, 3),
    after: Cursor = START,
) -> list[ClaimRange]:
    """Returns one destination's claim ranges, for first attempts and for retries at each priority."""
    return [
        ClaimRange(destination, priority, free, width, after, retries=retries)
        for priority in priorities
        for retries in (False, True)
    ]


async def claim(store: Store, destination: str = "a", **where: Any) -> list[Job]:
    """Claims jobs of one destination. Returns them ordered by id."""
    claimed = await store.claim(ranges(destination, **where))
    return sorted(claimed.jobs, key=lambda job: job.id)


async def claim_ids(store: Store, destination: str = "a", **where: Any) -> list[int]:
    """Claims jobs of one destination. Returns their ids."""
    return [job.id for job in await claim(store, destination, **where)]


async def reclaim(store: Store, *destinations: Destination, limit: int = 10) -> list[ReclaimedJob]:
    """Reclaims the expired leases of `destinations` (default: `a`) immediately, without the sweeper's second check."""
    policies = destinations or (webhook(),)
    expired, _ = await store.expired_leases(policies, limit=limit)
    return await store.reclaim(policies, expired)


def settled_ids(settled: SettleResult) -> set[int]:
    """Returns the ids of the jobs whose outcome was recorded."""
    return {id_ for id_, _, _ in settled.tokens}


def done(job: Job, *, chain: bool = False) -> Settlement:
    """Returns the settlement for a delivered job."""
    return Settlement(job, "done", chain=chain)


def retry(job: Job, delay_s: float = 60.0, *, chain: bool = False) -> Settlement:
    """Returns the settlement for a failed attempt that will be retried."""
    return Settlement(job, "pending", delay_s=delay_s, failure=FAILURE, chain=chain)


def dead(job: Job, *, blocks: bool, chain: bool = False) -> Settlement:
    """Returns the settlement for a job without attempts left. `blocks` sets whether the job blocks its lane."""
    return Settlement(job, "dead", holds_lane=blocks, failure=FAILURE, chain=chain)


def release(job: Job) -> Settlement:
    """Returns the settlement that releases an unsent job without counting an attempt."""
    return Settlement(job, "pending", counts_as_attempt=False)


def webhook(name: str = "a", *, on_dead: Literal["block", "skip"] = "block", max_attempts: int = 12) -> Destination:
    """Returns a configured destination."""
    return Destination(name, "http://127.0.0.1/", on_dead=on_dead, retry=RetryPolicy(max_attempts=max_attempts))


def statement(name: str) -> bytes:
    """Returns the SQL text of the relay's statement `name`."""
    return SQL[name]
