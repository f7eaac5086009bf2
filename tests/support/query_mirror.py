"""A property test of query captures: after concurrent writes, a receiver contains exactly the query's result.

The writes come in bursts, and the copies are compared after each one, because later writes would repair a wrong
document.
"""

import asyncio
import contextlib
import json
import random
from collections import Counter
from typing import Any

from aiohttp import web
from psycopg import errors

from tests.support.databases import connected, run
from tests.support.installation import Installation
from tests.support.receiver import Arrival, Receiver
from tests.support.schema.queries import ISSUE_QUERY, ISSUE_TABLES, issue_capture
from tests.support.waiting import eventually

_WRITERS, _TRANSACTIONS_PER_BURST, _ISSUES = 6, 6, 25
# A killed replica's jobs wait until their leases expire, so the lease is close to the minimum allowed.
_REPLICA = {"lease_s": 7.5, "drain_s": 7.5, "termination_grace_s": 20}
_DEFAULTS = {"deadline_s": 2, "connect_timeout_s": 1}
ISSUE_ROWS = """
INSERT INTO repository SELECT n, 'r' || n FROM generate_series(1, 4) n;
INSERT INTO label SELECT n, 'l' || n FROM generate_series(1, 4) n;
INSERT INTO issue SELECT n, 1 + n % 4, 'new' FROM generate_series(1, 25) n;
INSERT INTO issue_label SELECT id, 1 + id / 7 FROM issue;
INSERT INTO comment (issue_id, body) SELECT id, 'first' FROM issue
"""
# Few distinct values, so that documents often change back to an earlier state.
_CHANGES = (
    "INSERT INTO issue VALUES ({issue}, {parent}, 't{value}') ON CONFLICT (id) DO UPDATE SET title = excluded.title",
    "UPDATE issue SET repo_id = {parent} WHERE id = {issue}",
    "UPDATE issue SET views = views + 1 WHERE id = {issue}",
    "DELETE FROM issue WHERE id = {issue} AND {value} = 0",
    "INSERT INTO comment (issue_id, body) VALUES ({issue}, 'c{value}')",
    "UPDATE comment SET issue_id = {issue} WHERE issue_id = {other}",
    "DELETE FROM comment WHERE issue_id = {issue}",
    "INSERT INTO issue_label VALUES ({issue}, {parent}) ON CONFLICT DO NOTHING",
    "UPDATE issue_label SET issue_id = {issue} WHERE issue_id = {other}",
    "DELETE FROM issue_label WHERE (issue_id, label_id) = ({issue}, {parent})",
    "UPDATE label SET name = 'l{value}' WHERE id = {parent}",
    "UPDATE repository SET is_private = {value} = 0, name = 'r{value}' WHERE id = {parent}",
)
#: Whether every change has been handled and delivered.
IS_SETTLED = """
SELECT NOT (EXISTS (SELECT FROM outbox.capture_note)
            OR EXISTS (SELECT FROM outbox.capture_scan WHERE finished_at IS NULL)
            OR EXISTS (SELECT FROM outbox.job WHERE status <> 'done'))
"""


class Index:
    """A receiver's copy of the documents. `needless` lists the events that do not describe a change to the copy."""

    def __init__(self) -> None:
        self.documents: dict[int, Any] = {}
        self.needless: list[str] = []
        self._seen_keys: set[str] = set()

    def apply(self, arrival: Arrival) -> None:
        """Applies an event, even if it is a duplicate."""
        key = int(arrival.headers["Relay-Entity-Key"].partition(":")[2])
        event = arrival.headers["Relay-Topic"].rpartition(".")[2]
        before, after = self.documents.pop(key, None), None if event == "deleted" else json.loads(arrival.body)
        if after is not None:
            self.documents[key] = after
        if arrival.key not in self._seen_keys and (before == after or (before is None) != (event == "created")):
            self.needless.append(f"{event} {key}: {before} to {after}")
        self._seen_keys.add(arrival.key)

    async def differences(self, dsn: str) -> list[str]:
        """Describes each document that differs from the query's current result."""
        expected = dict(await run(dsn, f"SELECT d.id, to_jsonb(d) FROM ({ISSUE_QUERY}) d"))  # noqa: S608
        return [
            f"{key} is {self.documents.get(key)} instead of {expected.get(key)}"
            for key in sorted(expected.keys() | self.documents.keys())
            if self.documents.get(key) != expected.get(key)
        ]


class QueryMirror:
    """Two replicas keep two indexes in sync. `live` gets only changes, and `rebuilt` also gets snapshots.

    `dsn` connects directly to a migrated database without application tables.
    """

    def __init__(self, installation: Installation, receiver: Receiver, dsn: str, seed: int) -> None:
        self.counts = Counter[str]()
        self._installation, self._receiver, self._dsn, self._seed = installation, receiver, dsn, seed
        self._random = random.Random(seed)
        self._indexes = {"live": Index(), "rebuilt": Index()}

    async def run(self, disruptions: list[str]) -> list[str]:
        """Runs a burst alongside each of "nothing", "kill", "snapshot", "compare" or "truncate". Returns the errors."""
        self._receiver.responder = self._respond
        await run(self._dsn, ISSUE_TABLES + ISSUE_ROWS)
        destinations = {name: {"url": self._receiver.url(f"/{name}"), "topics": ["issues.*"]} for name in self._indexes}
        captures = {"issues": issue_capture()}
        self._installation.configure(destinations, captures=captures, replica=_REPLICA, defaults=_DEFAULTS)
        await self._installation.succeed("sync")
        await self._installation.start_two()
        for burst, disruption in enumerate(disruptions):
            async with asyncio.TaskGroup() as group:
                group.create_task(self._disrupt(disruption))
                for writer in range(_WRITERS):
                    group.create_task(self._write(random.Random(f"{self._seed}-{burst}-{writer}")))
            await eventually(self._is_settled, "the changes to be delivered", every_s=0.1)
            wrong = [
                f"after burst {burst} ({disruption}), in {name}, {difference}"
                for name, index in self._indexes.items()
                for difference in await index.differences(self._dsn)
            ]
            if wrong:
                return wrong
        return self._indexes["live"].needless

    async def _is_settled(self) -> bool:
        return await run(self._dsn, IS_SETTLED) == [(True,)]

    async def _respond(self, arrival: Arrival) -> web.Response:
        self._receiver.arrivals.clear()  # a long run would accumulate too many
        self._indexes[arrival.path.removeprefix("/")].apply(arrival)
        self.counts[arrival.headers["Relay-Topic"]] += 1
        return web.Response(status=204)

    async def _disrupt(self, disruption: str) -> None:
        name, delay_s = self._random.choice(["one", "two"]), self._random.random() / 5
        await asyncio.sleep(delay_s)
        if disruption == "kill":
            await self._installation.latest[name].kill()
            await self._installation.start(name)
        elif disruption == "snapshot":
            self._indexes["rebuilt"].documents.clear()
            await self._installation.succeed("capture", "snapshot", "issues", "--destination", "rebuilt")
        elif disruption == "compare":
            await self._installation.succeed("capture", "compare", "issues")
        elif disruption == "truncate":
            with contextlib.suppress(errors.DeadlockDetected):
                await run(self._dsn, "TRUNCATE issue_label")

    async def _write(self, rng: random.Random) -> None:
        committed = await write_randomly(self._dsn, rng)
        self.counts["transactions"] += committed


async def write_randomly(dsn: str, rng: random.Random) -> int:
    """Runs random transactions, and returns how many committed. Only a conflict with another writer may fail one."""
    committed = 0
    async with connected(dsn) as connection:
        for _ in range(_TRANSACTIONS_PER_BURST):
            # Draw everything first, so that a conflict does not change the later transactions.
            steps = [(_draw_change(rng), rng.random() / 25) for _ in range(rng.choice([1, 1, 2]))]
            with contextlib.suppress(errors.DeadlockDetected, errors.UniqueViolation):
                async with connection.transaction():
                    for statement, pause_s in steps:
                        await connection.execute(statement.encode())
                        await asyncio.sleep(pause_s)  # lets other transactions commit in between
                committed += 1
    return committed


def _draw_change(rng: random.Random) -> str:
    issue, other = rng.sample(range(1, _ISSUES + 1), 2)
    return rng.choice(_CHANGES).format(issue=issue, other=other, parent=rng.randint(1, 4), value=rng.randrange(3))
