"""Relay activities that run alongside the producers, such as retention or a replay. Each verifies its own result."""

import asyncio
import json
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from typing import Any, LiteralString, NamedTuple

from psycopg import AsyncConnection

from tests.stress.producer_impact.producers import ORDERS
from tests.support.installation import Installation
from tests.support.queries import Connection, value
from tests.support.waiting import eventually

_PATIENCE_S = 600
_QUIET_S = 5
_REPEATS = 3

# Seeds jobs with the same entity and idempotency keys that the producers use. Jobs past retention all finished in one
# burst, which makes a replica delete them at its maximum rate.
_SEED = f"""
INSERT INTO outbox.job (routed, destination, topic, entity_key, idempotency_key, tenant, payload, status, holds_lane,
                        claims, created_at, run_at, finished_at)
SELECT true, %(destination)s, %(topic)s, %(entity)s || n %% %(entities)s, 'key-' || n %% {ORDERS}, %(tenant)s,
       to_json(repeat('x', 498)), %(status)s, %(status)s IN ('pending', 'blocked'), 1,
       now() - %(age)s::interval, now() + %(due_in)s::interval,
       CASE WHEN %(status)s IN ('done', 'dead') THEN now() - %(age)s::interval + n * interval '10 us' END
  FROM generate_series(1, %(jobs)s) n
"""  # noqa: S608 - a constant
_USUAL = {
    "destination": "billing",
    "topic": "order.seeded",
    "entity": "order-",
    "entities": ORDERS,
    "tenant": None,
    "status": "done",
    "age": "1 h",
    "due_in": "-1 h",
}


@dataclass(frozen=True)
class Outbox:
    """The outbox that an activity works on. `rows` is the number of jobs or rows that the activity processes."""

    installation: Installation
    connection: Connection
    rows: int

    async def seed(self, jobs: int, **columns: object) -> None:
        """Inserts backdated jobs. `columns` overrides the defaults in `_USUAL`."""
        async with self.connection.transaction():
            # Skip the insert triggers, which would take most of the time.
            await self.connection.execute("SET LOCAL session_replication_role = replica")
            await self.connection.execute(_SEED.encode(), {**_USUAL, **columns, "jobs": jobs})

    async def command(self, line: str, *, codes: tuple[int, ...] = (0,)) -> Any:
        """Runs a relay command with `--json` and returns its last output line, parsed."""
        done = await self.installation.command(*line.split(), "--json", within_s=_PATIENCE_S)
        assert done.code in codes, done
        return json.loads(done.output.splitlines()[-1])

    async def until(self, query: LiteralString, *parameters: object) -> None:
        """Waits until the query returns true. Polls infrequently, because the query may be slow."""
        await eventually(lambda: value(self.connection, query, *parameters), query, within_s=_PATIENCE_S, every_s=0.25)


class Activity(NamedTuple):
    """An activity. `prepare` runs before the replica and producers start. The short test uses a fifth of `rows`."""

    rows: int
    prepare: Callable[[Outbox], Awaitable[None]]
    run: Callable[[Outbox], Awaitable[None]]


async def _nothing(_: Outbox) -> None:
    pass


async def _quiet(_: Outbox) -> None:
    await asyncio.sleep(_QUIET_S)


async def _delivered(outbox: Outbox) -> None:
    await outbox.seed(outbox.rows)


async def _waiting(outbox: Outbox) -> None:
    await outbox.seed(outbox.rows, status="pending")


async def _drain(outbox: Outbox) -> None:
    await outbox.until(
        "SELECT NOT EXISTS (SELECT FROM outbox.job WHERE holds_lane AND entity_key IS NOT NULL AND id <= %s)",
        outbox.rows,
    )


async def _past_retention(outbox: Outbox) -> None:
    await outbox.seed(outbox.rows, age="2 days")


async def _retain(outbox: Outbox) -> None:
    await outbox.until(
        "SELECT min(finished_at) > now() - interval '1 day' FROM outbox.job WHERE status IN ('done', 'discarded')"
    )


async def _of_every_kind(outbox: Outbox) -> None:
    await outbox.seed(outbox.rows // 2)
    await outbox.seed(outbox.rows // 4, status="dead")
    await outbox.seed(outbox.rows // 4, status="pending", entity="later-", entities=outbox.rows, due_in="1 h")


async def _status(outbox: Outbox) -> None:
    for _ in range(_REPEATS):
        await outbox.command("status", codes=(0, 1))


async def _check(outbox: Outbox) -> None:
    for line in ("check", "check --schema") * _REPEATS:
        await outbox.command(line, codes=(0, 1))


async def _replay(outbox: Outbox) -> None:
    await outbox.command("replay --destination billing --topic order.seeded --with-later --rate 5000 --yes --why test")
    await outbox.until("SELECT ended_at IS NOT NULL FROM outbox.replay")
    assert await value(outbox.connection, "SELECT delivered = jobs FROM outbox.replay")
    # The totals also include the producers' later jobs, which would hide missing ones.
    replayed = "SELECT count(*) FROM outbox.job WHERE topic = 'order.seeded' AND status = 'done' AND redrive"
    assert await value(outbox.connection, replayed) == outbox.rows


async def _backfill(outbox: Outbox) -> None:
    assert (await outbox.command("backfill archive --from billing --why test"))["copied"] >= outbox.rows


async def _snapshot(outbox: Outbox) -> None:
    assert (await outbox.command("capture snapshot product --user shop"))["sent"] == outbox.rows


async def _scheduled_holders(outbox: Outbox) -> None:
    """Seeds scheduled jobs that each block another job, so that every batch of the cancel unblocks jobs."""
    await outbox.seed(outbox.rows, status="pending", entities=outbox.rows, due_in="1 h")
    await outbox.seed(outbox.rows, status="blocked", entities=outbox.rows, topic="order.next")


async def _cancel(outbox: Outbox) -> None:
    report = await outbox.command("job cancel --destination billing --topic order.seeded --yes --why test")
    assert report["changed"] == outbox.rows


async def _dead(outbox: Outbox) -> None:
    await outbox.seed(outbox.rows, status="dead")


async def _redrive(outbox: Outbox) -> None:
    assert (await outbox.command("dead redrive --destination billing --force --yes --why test"))[
        "changed"
    ] == outbox.rows


async def _personal(outbox: Outbox) -> None:
    endpoint = await value(outbox.connection, "SELECT name FROM outbox.endpoint WHERE tenant = 'tenant-0'")
    await outbox.seed(outbox.rows // 2, entities=1)
    await outbox.seed(outbox.rows // 2, destination=endpoint, tenant="tenant-0")


async def _erase(outbox: Outbox) -> None:
    # The producers keep using this entity and tenant, so a running job may remain, which gives exit code 5.
    report = await outbox.command("job erase --entity order-0 --discard --yes --why test", codes=(0, 5))
    tenant = await outbox.command("endpoint erase-tenant tenant-0 --yes --why test", codes=(0, 5))
    assert report["changed"] + tenant["deleted"] >= outbox.rows


async def _negative_control(outbox: Outbox) -> None:
    """Impersonates a misbehaving relay, which locks the job table and commits a row change together with a NOTIFY."""
    async with await AsyncConnection.connect(outbox.installation.dsn, application_name="relay planted") as connection:
        for _ in range(50):
            await connection.execute("LOCK TABLE outbox.job IN SHARE MODE; SELECT pg_sleep(0.02)")
            await connection.commit()
            await connection.execute("UPDATE outbox.destination SET topics = topics; NOTIFY outbox")
            await connection.commit()


#: An activity that must violate the bounds, to prove that the checks work.
NEGATIVE_CONTROL = Activity(0, _nothing, _negative_control)
ACTIVITIES: Mapping[str, Activity] = {
    "quiet": Activity(0, _nothing, _quiet),
    "backlog": Activity(50_000, _waiting, _drain),
    "retention": Activity(1_000_000, _past_retention, _retain),
    "status": Activity(200_000, _of_every_kind, _status),
    "check": Activity(200_000, _of_every_kind, _check),
    "replay": Activity(25_000, _delivered, _replay),
    "backfill": Activity(100_000, _delivered, _backfill),
    "snapshot": Activity(25_000, _nothing, _snapshot),
    "cancel": Activity(25_000, _scheduled_holders, _cancel),
    "redrive": Activity(25_000, _dead, _redrive),
    "erasure": Activity(50_000, _personal, _erase),
}
