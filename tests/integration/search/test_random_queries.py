"""Random job searches return the same rows, in the same order, as a plain SELECT.

The tests use only the CLI and the API, and follow every cursor. Pass `--seed` to try other jobs and queries.
"""

import json
import random
import re
from datetime import UTC, datetime, timedelta
from itertools import batched
from typing import NamedTuple

import pytest

from relay.database.connection.pool import Database
from relay.database.schema.migrate import migrate
from relay.operator.endpoints import history
from relay.operator.jobs.search import listing
from tests.integration.cli.jobs import DROP_DEAD_ENTITY_INDEX, DROP_ENTITY_INDEX
from tests.support.databases import connected
from tests.support.endpoints.policy import POLICY
from tests.support.environment import OPTIONS, new_sandbox
from tests.support.moves import move_jobs
from tests.support.postgres import Postgres
from tests.support.postgres_versions import binaries
from tests.support.queries import column
from tests.support.web.dashboard import TOKENS, site

pytestmark = [pytest.mark.slow, pytest.mark.needs("postgresql-15")]  # the embedded server has no ICU


class Setup(NamedTuple):
    collation: str | None
    drops: tuple[str, ...] = ()
    has_tenant_index: bool = True


SETUPS = [
    pytest.param(Setup("da", (DROP_ENTITY_INDEX, DROP_DEAD_ENTITY_INDEX)), id="danish", marks=pytest.mark.long),
    pytest.param(Setup("az"), id="azerbaijani, all indexes"),
    pytest.param(Setup("en-u-ka-shifted", (DROP_DEAD_ENTITY_INDEX,)), id="shifted, job_entity", marks=pytest.mark.long),
    pytest.param(Setup(None, has_tenant_index=False), id="byte order, no job_tenant", marks=pytest.mark.long),
]
# These names sort differently in the different collations.
ENDPOINTS = {f"ep.{'00' * 10}": "acme", f"ep.{'aa' * 10}": "acme", f"ep.{'ff' * 10}": "globex"}
CONFIGURED = ["aarhus", "epay", "shop"]
ENTITIES = ["aa-1", "B-2", "b.1"]
STATUSES = ["pending", "pending", "pending", "blocked", "running", "done", "dead", "dead", "discarded", "unrouted"]
JOBS, BATCH_SIZE = 240, 40
#: Some jobs of an entity move after each group of this size, which ends at the times in `until`.
MOVE_EVERY = 10
START = datetime(2020, 1, 1, tzinfo=UTC)
_MOVABLE = "SELECT id FROM outbox.job WHERE entity_key IS NOT NULL AND created_at > %s ORDER BY id"

BATCH_SIZES = [
    *((listing, name) for name in ("BATCH_SIZE", "SMALL_BATCH_SIZE", "PAYLOAD_BATCH_SIZE")),
    *((history, name) for name in ("BATCH_SIZE", "_MERGE_SIZE")),
]

#: For each API parameter: the probability that a query uses it, and its values.
PARAMETERS = {
    "status": (0.7, [*STATUSES, "waiting", "waiting"]),
    "destination": (0.3, [*CONFIGURED, *ENDPOINTS, "ep.*", "ep.*"]),
    "tenant": (0.3, ["acme", "globex"]),
    "entity": (0.6, ENTITIES),
    "topic": (0.15, ["order.paid", "order.*"]),
    "since": (0.2, [(START + timedelta(hours=hours)).isoformat() for hours in (20, 90)]),
    "until": (0.2, [(START + timedelta(hours=hours)).isoformat() for hours in (130, 200)]),
    "error": (0.1, ["HTTP", "503"]),
    "idempotency_key": (0.1, ["k0", "k1"]),
    "discard_reason": (0.03, ["expired"]),
    "payload": (0.1, ["$.n == 1"]),
    "due": (0.1, ["now", "later", "retrying", "scheduled", "failed", "untried"]),
    "sort": (0.3, ["newest", "oldest"]),
}
CONDITIONS = {
    "status": "status = %(status)s OR %(status)s = 'waiting' AND status IN ('pending', 'blocked')",
    "destination": "destination LIKE replace(%(destination)s, '*', '%%')",
    "tenant": "tenant = %(tenant)s",
    "entity": "entity_key = %(entity)s",
    "topic": "topic LIKE replace(%(topic)s, '*', '%%')",
    "since": "created_at >= %(since)s::timestamptz",
    "until": "created_at <= %(until)s::timestamptz",
    "error": "id IN (SELECT job_id FROM outbox.attempt WHERE detail ILIKE '%%' || %(error)s || '%%')",
    "idempotency_key": "idempotency_key = %(idempotency_key)s",
    "discard_reason": "discard_reason = %(discard_reason)s",
    "payload": "payload::jsonb @@ %(payload)s::jsonpath",
    "due": """status = 'pending' AND CASE %(due)s::text
                  WHEN 'now' THEN run_at <= now() WHEN 'later' THEN run_at > now() WHEN 'failed' THEN attempts > 0
                  WHEN 'untried' THEN run_at <= now() AND attempts = 0
                  WHEN 'retrying' THEN run_at > now() AND attempts > 0 ELSE run_at > now() AND attempts = 0 END""",
    "sort": "true",
}
ORDERS = {
    "newest": "id DESC",
    "oldest": "id",
    "pending": "destination, priority, attempts > 0, run_at, id",
    "blocked": "destination, entity_key, id",
    "waiting": """entity_key IS NULL, destination, entity_key, CASE WHEN entity_key IS NOT NULL THEN id END,
                  priority, attempts > 0, run_at, id""",
    "dead": "destination, id",
    "running": "id",
    "unrouted": "id",
}


def documented_order(query, setup):
    status, one_destination = query.get("status"), query.get("destination", "ep.*") != "ep.*"
    if "sort" in query:
        return ORDERS[query["sort"]]
    if "tenant" in query and setup.has_tenant_index and not one_destination and status not in {"dead", "running"}:
        return "id DESC"
    if status == "pending" and "entity" in query and one_destination:
        return "id"
    return ORDERS.get(status, "id DESC")


async def select(connection, query, order):
    if "entity" in query and "run_at" not in order.removeprefix(ORDERS["waiting"]):  # claims break ties by id
        order = re.sub(r"\bid\b", "outbox.position_of(j)", order)
    where = " AND ".join(["true", *(f"({CONDITIONS[name]})" for name in query)])
    found = await connection.execute(f"SELECT id FROM outbox.job j WHERE {where} ORDER BY {order}", query)  # noqa: S608
    return [job_id async for (job_id,) in found]


def random_job(rng, number):
    status = rng.choice(STATUSES)
    destination = None if status == "unrouted" else rng.choice([*CONFIGURED, *ENDPOINTS])
    entity_key = rng.choice(ENTITIES if status == "blocked" else [*ENTITIES, None])
    created_at, has_ended = START + timedelta(hours=number), status in {"done", "dead", "discarded"}
    return {
        "status": status,
        "destination": destination,
        "tenant": ENDPOINTS.get(destination) or rng.choice(["acme", None]),
        "entity_key": entity_key,
        "topic": rng.choice(["order.paid", "order.sent", "user.created"]),
        "idempotency_key": f"k{rng.randrange(3)}",
        "payload": json.dumps({"n": rng.randrange(2)}),
        "priority": rng.randrange(3),
        "attempts": 1 if status == "running" else rng.randrange(2),
        "claims": 1,
        "holds_lane": not has_ended or (status == "dead" and entity_key is not None and rng.random() < 0.5),
        "created_at": created_at,
        "run_at": START.replace(year=rng.choice([2021, 2022, 2200, 2201])),
        "finished_at": created_at + timedelta(seconds=1) if has_ended else None,
        "discard_reason": rng.choice(["expired", None]) if status == "discarded" else None,
        "locked_by": "replica" if status == "running" else None,
        "locked_until": created_at if status == "running" else None,
    }


def random_queries(rng, count, *, without=()):
    for _ in range(count):
        query = {
            name: rng.choice(values)
            for name, (probability, values) in PARAMETERS.items()
            if name not in without and rng.random() < probability
        }
        yield {"since": START.isoformat(), **query} if "payload" in query else query


@pytest.fixture(scope="module")
def server():
    with new_sandbox() as sandbox, Postgres(sandbox, binaries=binaries("15"), options=OPTIONS) as postgres:
        yield postgres


@pytest.fixture(scope="module", params=SETUPS)
def setup(request):
    return request.param


@pytest.fixture
def rng(pytestconfig, request):
    return random.Random(f"{pytestconfig.getoption('seed')} {request.node.name}")


@pytest.fixture(scope="module")
async def database(server, setup, pytestconfig):
    rng = random.Random(f"{pytestconfig.getoption('seed')} {setup.collation}")
    server.collation = setup.collation
    dsn = server.create_database(f"search_{setup.collation}")
    await migrate(dsn, endpoints=True)
    async with connected(dsn) as connection:
        await connection.execute("SET session_replication_role = replica")
        await connection.execute("INSERT INTO outbox.destination (name) SELECT unnest(%s::text[])", [CONFIGURED])
        await connection.cursor().executemany(
            "INSERT INTO outbox.endpoint (name, tenant, slot, topics, origin) VALUES (%s, %s, %s, '{*}', '')",
            [(name, tenant, slot) for slot, (name, tenant) in enumerate(ENDPOINTS.items(), 1)],
        )
        jobs = [random_job(rng, number) for number in range(JOBS)]
        names, values = ", ".join(jobs[0]), ", ".join(f"%({name})s" for name in jobs[0])
        # A second running job in the same lane would violate a unique index, so skip it.
        insert = f"INSERT INTO outbox.job ({names}) VALUES ({values}) ON CONFLICT DO NOTHING"  # noqa: S608
        for group in (jobs[:1], *batched(jobs[1:], MOVE_EVERY, strict=False)):
            await connection.cursor().executemany(insert, group)
            ids = await column(connection, _MOVABLE, group[-1]["created_at"] - timedelta(hours=MOVE_EVERY))
            async with connection.transaction():
                await connection.execute("SET LOCAL session_replication_role = origin")
                await move_jobs(connection, *rng.sample(ids, len(ids) * 2 // 3))
        await connection.execute(
            "INSERT INTO outbox.attempt (job_id, claim, attempt, replica, error_class, detail, duration_s)"
            " SELECT id, 1, 1, 'r', 'status', 'http ' || 502 + id % 2, 0 FROM outbox.job WHERE attempts > 0"
        )
        for statement in setup.drops:
            await connection.execute(statement)
        if not setup.has_tenant_index:
            await connection.execute("DROP INDEX outbox.job_tenant")
    return dsn


@pytest.fixture
async def list_all(database, rng, monkeypatch):
    """Yields a function that collects job ids from every page of an API route.

    The batch size varies between pages, so a cursor must work with any access path.
    """
    transact, batch_size = Database.transact, BATCH_SIZE

    async def in_small_batches(self, *statements):
        sizes = {"batch_size": batch_size}
        return await transact(self, *((name, {**given, **sizes}) for name, given in statements))

    async def list_all(path, query):
        nonlocal batch_size
        ids, position = [], {}
        for _ in range(2 * JOBS):
            # A lookup by key treats its first batch as the recent jobs, so that size must not change between pages.
            batch_size = BATCH_SIZE if "idempotency_key" in query else rng.choice([2, 5, BATCH_SIZE, 1_000])
            for module, name in BATCH_SIZES:
                monkeypatch.setattr(module, name, batch_size)
            parameters = {**query, **position, "limit": rng.choice([1, 3, 10, 100])}
            page = (await client.get(f"/admin/api/v1/{path}", params=parameters)).raise_for_status().json()
            assert len(page["jobs"]) <= parameters["limit"]
            ids += [job["id"] for job in page["jobs"]]
            if page["cursor"] is None:
                return ids
            position = {"cursor": page["cursor"]}
        pytest.fail(f"the cursors of {query} do not end")

    monkeypatch.setattr(Database, "transact", in_small_batches)
    async with site(database, endpoints=POLICY) as served, served.browser() as client:
        client.headers["Authorization"] = f"Bearer {TOKENS['admin']}"
        yield list_all


async def test_api_job_list_matches_a_plain_select(list_all, connection, setup, rng):
    for query in random_queries(rng, 60):
        found, expected = await list_all("jobs", query), await select(connection, query, documented_order(query, setup))
        if "idempotency_key" in query:  # recent and unfinished jobs come first
            found, expected = sorted(found), sorted(expected)
        assert found == expected, query


@pytest.mark.long
async def test_api_tenant_job_list_matches_a_plain_select(list_all, connection, rng):
    for query in random_queries(rng, 20, without=("tenant", "error", "discard_reason", "payload", "due", "sort")):
        if query.get("status") in {"waiting", "unrouted"}:
            del query["status"]
        name = query.pop("destination", None)
        endpoint = {"endpoint": name} if name in ENDPOINTS else {}
        scope = {"tenant": "acme", "destination": endpoint.get("endpoint", "ep.*")}
        expected = await select(connection, query | scope, "id DESC")
        assert await list_all("tenants/acme/jobs", query | endpoint) == expected, query | endpoint


async def test_cli_job_list_matches_a_plain_select(installation, connection, setup, rng):
    installation.configure({name: {"url": "http://127.0.0.1:9/"} for name in CONFIGURED})
    for query in random_queries(rng, 3, without=("due",)):
        expected = await select(connection, query, documented_order(query, setup))
        options = [f"--{name.replace('_', '-')}={value}" for name, value in query.items()]
        found, cursor = [], []
        for _ in range(2):
            done = await installation.command(
                "job", "list", "--json", f"--limit={len(expected) // 2 + 1}", *options, *cursor
            )
            assert done.code == 0, done.error
            found += [json.loads(line)["id"] for line in done.output.splitlines()]
            if not (cursor := [f"--cursor={each}" for each in re.findall(r"--cursor (\S+)", done.error)]):
                break
        assert (found, cursor) == (expected, []), query
