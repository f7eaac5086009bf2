"""Simulated tenants who keep changing their endpoints, and the producer of their events."""

import asyncio
import base64
import hashlib
import json
import random
from collections.abc import Iterator
from functools import cached_property
from itertools import count

from psycopg import AsyncConnection

from tests.stress.chaos.database_tags import database_tag
from tests.stress.chaos.incidents import STEADY, STEADY_ENDPOINT
from tests.stress.chaos.producers import Producer

CATALOG = ("order.paid", "order.shipped", "invoice.sent")
SETTINGS = {
    "topics": {topic: {} for topic in CATALOG},
    "egress": ["127.0.0.1/32"],
    "insecure_http": True,
    "reveal": ["sequence"],
    "probe_cap_s": 0.5,
}
#: The names differ only in ways that an incorrect comparison or encoding would lose.
TENANTS = ("acme", "Acme", "acme ", "acmé", "acm%C3%A9")
_PATTERNS = (["*"], ["*"], ["order.*"], ["order.paid", "invoice.sent"], ["invoice.*"])
# Configured destinations subscribe to this topic, which is not in the endpoint topic catalog.
_INTERNAL = "event"
_ENTITIES = ("order-0", "order-1", "order-2", None)
_MAX_ENDPOINTS = 12

#: The endpoint state before and after each kind of change.
_STATES = {
    "pause": ("active", "paused"),
    "resume": ("paused", "active"),
    "disable": ("active", "disabled"),
    "enable": ("disabled", "active"),
}
_CHANGES = ("add", "url", "topics", *_STATES, "delete")

_ENDPOINTS = b"""
SELECT tenant, name, state, idempotency_key, chaos.revision(description)
  FROM outbox.endpoint
 WHERE tenant <> 'steady'
 ORDER BY 4
"""
_ADD = b"""
INSERT INTO chaos.endpoint
VALUES (outbox.add_endpoint(%(tenant)s, %(url)s, %(topics)s, description => %(description)s, on_dead => %(on_dead)s,
                            secret => %(secret)s, idempotency_key => %(path)s), %(path)s, %(tenant)s)
    ON CONFLICT DO NOTHING
"""
_MOVE = b"SELECT outbox.change_endpoint(%s, %s, url => %s, description => %s)"
_SUBSCRIBE = b"SELECT outbox.change_endpoint(%s, %s, topics => %s)"
_SET_STATE = b"SELECT outbox.change_endpoint(%s, %s, state => %s)"
_DELETE = b"SELECT outbox.delete_endpoint(%s, %s)"
_RESUME_ALL = b"SELECT outbox.change_endpoint(tenant, name, state => 'active') FROM outbox.endpoint ORDER BY name"
_NOTE = b"""
INSERT INTO chaos.event
SELECT %(key)s, %(tenant)s, %(topic)s,
       coalesce(json_agg(json_build_array(name, state, topics, chaos.revision(description))), '[]')
  FROM outbox.endpoint
 WHERE tenant = %(tenant)s
"""
_ENQUEUE = b"""
SELECT outbox.enqueue_ordered(%(topic)s, %(entity)s, %(payload)s::json,
                              idempotency_key => %(key)s, tenant => %(tenant)s)
"""


def endpoint_secret(path: str, database: str = "") -> str:
    """Returns the signing secret of the endpoint with this path in this database."""
    return "whsec_" + base64.b64encode(hashlib.sha256(f"{path} {database}".encode()).digest()).decode()


async def record_event(connection: AsyncConnection, key: str, tenant: str, topic: str) -> None:
    """Records an event for the oracle, together with the current state of its tenant's endpoints."""
    await connection.execute(_NOTE, {"key": key, "tenant": tenant, "topic": topic})


async def add_steady_endpoint(connection: AsyncConnection, origin: str, database: str) -> None:
    """Adds the steady endpoint, which never fails and is never changed."""
    url, secret = f"{origin}/{STEADY_ENDPOINT}/0?database={database}", endpoint_secret(STEADY_ENDPOINT, database)
    endpoint = {"tenant": STEADY, "path": STEADY_ENDPOINT, "url": url, "description": f"0 {database_tag(database)}"}
    await connection.execute(_ADD, {**endpoint, "topics": ["*"], "on_dead": "block", "secret": secret})


class TenantProducer(Producer):
    """Inserts tenant events, and records each tenant's endpoints in the same database snapshot."""

    @cached_property
    def _numbers(self) -> Iterator[int]:
        """Numbers the idempotency keys, which are deliberately the same in every database."""
        return count()

    async def _insert(self, connection: AsyncConnection) -> None:
        rng = self._rng
        await connection.execute(b"SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        tenant, entity = rng.choice(TENANTS), rng.choice(_ENTITIES)
        for _ in range(rng.choice((1, 1, 2))):
            topic = _INTERNAL if rng.random() < 0.1 else rng.choice(CATALOG)
            event = {"key": f"event-{next(self._numbers)}", "tenant": tenant, "topic": topic, "entity": entity}
            await record_event(connection, event["key"], tenant, topic)
            payload = json.dumps({"poison": rng.random() < 0.01, "of": database_tag(self._database)})
            await connection.execute(_ENQUEUE, {**event, "payload": payload})


class EndpointChanger(Producer):
    """Makes one endpoint change per transaction, and cycles through all kinds of change."""

    def __init__(self, dsn: str, seed: str, origin: str, *, database: str, rest_s: float) -> None:
        super().__init__(dsn, seed, database=database, rest_s=rest_s)
        self._origin = origin
        self._kinds = _rounds(self._rng)
        self._numbers = count()

    async def resume_all(self) -> None:
        """Makes every endpoint active, so that its waiting jobs are sent."""
        async with await AsyncConnection.connect(self._dsn) as connection:
            await connection.execute(_RESUME_ALL)

    async def _transaction(self, connection: AsyncConnection) -> None:
        await super()._transaction(connection)
        await asyncio.sleep(self._rng.uniform(0.0, 0.4))

    async def _insert(self, connection: AsyncConnection) -> None:
        rng, kind = self._rng, next(self._kinds)
        endpoints = await (await connection.execute(_ENDPOINTS)).fetchall()
        before, after = _STATES.get(kind, (None, None))
        possible = [each for each in endpoints if before in {None, each[2]}]
        if kind == "add" and len(endpoints) < _MAX_ENDPOINTS:
            await self._add(connection)
        elif kind != "add" and possible:
            tenant, name, _, path, revision = rng.choice(possible)
            statement, *arguments = {
                "url": (_MOVE, self._url(path, revision + 1), self._description(revision + 1)),
                "topics": (_SUBSCRIBE, rng.choice(_PATTERNS)),
                "delete": (_DELETE,),
            }.get(kind, (_SET_STATE, after))
            await connection.execute(statement, (tenant, name, *arguments))
        else:
            return
        await connection.execute(b"INSERT INTO chaos.endpoint_change VALUES (%s)", (kind,))

    async def _add(self, connection: AsyncConnection) -> None:
        rng, number = self._rng, next(self._numbers)
        # The path determines the endpoint name (tenants.sql), so a name has the same tenant in every database.
        path, tenant = f"endpoint-{number}", TENANTS[number % len(TENANTS)]
        endpoint = {"tenant": tenant, "path": path, "url": self._url(path, 0), "description": self._description(0)}
        choices = {"topics": rng.choice(_PATTERNS), "on_dead": rng.choice(("skip", "skip", "block"))}
        await connection.execute(_ADD, {**endpoint, **choices, "secret": endpoint_secret(path, self._database)})

    def _url(self, path: str, revision: int) -> str:
        return f"{self._origin}/{path}/{revision}?database={self._database}"

    def _description(self, revision: int) -> str:
        return f"{revision} {database_tag(self._database)}"


def _rounds(rng: random.Random) -> Iterator[str]:
    """Yields random kinds of endpoint change forever.

    `add`, `resume` and `enable` occur twice per round, so that most endpoints stay active.
    """
    kinds = [*_CHANGES, "add", "resume", "enable"]
    yield from ["add"] * len(TENANTS)
    while True:
        yield from rng.sample(kinds, len(kinds))
