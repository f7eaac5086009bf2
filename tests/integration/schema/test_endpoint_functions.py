"""The functions with which applications add, change and delete endpoints."""

import asyncio
import json
from pathlib import Path

import pytest
from psycopg import errors

from tests.integration.schema.tenants import URL, add, call, until_blocked, write_catalog
from tests.support.queries import Connection, column, rows, value
from tests.support.schema.rows import connected

ALL = "SELECT to_jsonb(e) FROM outbox.endpoint e ORDER BY name"
COUNT = "SELECT count(*) FROM outbox.endpoint"

# Whatever an error must not repeat has the word `token`.
INVALID: dict[str, list[object]] = {
    "url": [
        "",
        "acme.example/token",
        "ftp://acme.example/token",
        "http://acme.example/token",
        "https:///token",
        "https://user:token@acme.example/",
        f"{URL}#token",
        f"{URL} x",
        f"{URL}\n",
        f"{URL}é",
        URL + "x" * 2048,
    ],
    "topics": ["{}", "{internal}", "{relay.*}", "{order.paid,NULL}", "{{*},{*}}", "{" + "*," * 100 + "*}"],
    "description": ["x" * 1025],
    "headers": ['["token"]', '{"A": ["token"]}', '{"A": 1}', json.dumps({"A": "token" * 2000})],
    "filter": ["[]", json.dumps({"path": "x" * 8192})],
    "on_dead": ["stop"],
}
ONLY_WHEN_ADDING: dict[str, list[object]] = {
    "tenant": [None, "", "é" * 128],
    "secret": ["token", "token" * 52],
    "idempotency_key": ["", "x" * 256],
}


@pytest.fixture(autouse=True)
async def _catalogue(database: str, tmp_path: Path) -> None:
    await write_catalog(database, tmp_path)


async def assert_refused(connection: Connection, function: str, field: str, arguments: dict[str, object]) -> None:
    with pytest.raises(errors.CheckViolation) as refused:
        await call(connection, function, **arguments)
    assert refused.value.diag.column_name == field, arguments
    assert str(refused.value).startswith(f"{field}: ")
    assert "token" not in str(refused.value)


async def test_an_invalid_argument_of_an_addition_is_named_and_no_credential_is_repeated(
    connection: Connection,
) -> None:
    for field, values in (INVALID | ONLY_WHEN_ADDING).items():
        for each in values:
            await assert_refused(connection, "add_endpoint", field, {"tenant": "acme", "url": URL, field: each})
    assert await value(connection, COUNT) == 0


async def test_an_invalid_argument_of_a_change_is_named_and_no_credential_is_repeated(connection: Connection) -> None:
    valid = {"tenant": "acme", "name": await add(connection), "url": URL}
    before = await rows(connection, ALL)
    for field, values in (INVALID | {"state": ["deleted"]}).items():
        for each in values:
            await assert_refused(connection, "change_endpoint", field, {**valid, field: each})
    assert await rows(connection, ALL) == before


async def test_no_endpoint_is_added_unless_they_are_enabled(connection: Connection) -> None:
    await connection.execute("UPDATE outbox.endpoint_setting SET enabled = false")
    with pytest.raises(errors.CheckViolation, match="endpoints are not enabled"):
        await add(connection)


async def test_an_idempotency_key_returns_the_tenants_own_endpoint(connection: Connection) -> None:
    first, again, other = [await add(connection, tenant, idempotency_key="k") for tenant in ("acme", "acme", "globex")]
    assert first == again != other


@pytest.mark.parametrize(
    ("level", "error"), [("READ COMMITTED", errors.CheckViolation), ("REPEATABLE READ", errors.SerializationFailure)]
)
async def test_of_two_concurrent_additions_only_one_gets_the_last_place(
    database: str, connection: Connection, level: str, error: type[Exception]
) -> None:
    for _ in range(2):
        await add(connection)
    async with connected(database) as first, connected(database) as second:
        for each in (first, second):
            await each.execute(f"BEGIN ISOLATION LEVEL {level}; SELECT 1".encode())
        await add(first)
        late = asyncio.create_task(add(second))
        await until_blocked(connection, second)
        await first.execute("COMMIT")
        with pytest.raises(error):
            await late
        await second.execute("ROLLBACK")
    assert await value(connection, COUNT) == 3


async def test_the_limit_is_for_each_tenant_and_a_deletion_makes_room(connection: Connection) -> None:
    names = [await add(connection) for _ in range(3)]
    await assert_refused(connection, "add_endpoint", "tenant", {"tenant": "acme", "url": URL})
    await add(connection, "globex")
    assert await call(connection, "delete_endpoint", tenant="acme", name=names[1])
    assert await add(connection) not in names


@pytest.mark.parametrize("tenant", ["globex", None])
async def test_another_tenants_endpoint_is_not_found(connection: Connection, tenant: str | None) -> None:
    name = await add(connection)
    before = await rows(connection, ALL)
    with pytest.raises(errors.NoDataFound):
        await call(connection, "change_endpoint", tenant=tenant, name=name, url="https://globex.example/")
    assert await call(connection, "delete_endpoint", tenant=tenant, name=name) is False
    assert await rows(connection, ALL) == before


async def test_not_even_the_owner_can_give_an_endpoint_to_another_tenant(connection: Connection) -> None:
    await add(connection)
    with pytest.raises(errors.CheckViolation, match="keeps its name and its tenant"):
        await connection.execute("UPDATE outbox.endpoint SET tenant = 'globex'")


async def test_a_tenant_cannot_undo_the_operators_disabling(connection: Connection) -> None:
    own = {"tenant": "acme", "name": await add(connection)}
    await connection.execute("UPDATE outbox.endpoint SET state = 'disabled', state_by = 'operator'")
    # If this made the disabling the tenant's own, the tenant could undo it.
    await call(connection, "change_endpoint", **own, state="disabled", description="mine")
    for state in ("active", "paused"):
        await assert_refused(connection, "change_endpoint", "state", {**own, "state": state})
    assert await rows(connection, "SELECT state, state_by FROM outbox.endpoint") == [("disabled", "operator")]


async def test_a_new_origin_clears_the_headers(connection: Connection) -> None:
    own = {"tenant": "acme", "name": await add(connection, headers='{"A": "b"}')}
    headers = "SELECT unsealed -> 'headers' FROM outbox.endpoint"
    await call(connection, "change_endpoint", **own, url="https://ACME.example/other")
    assert await value(connection, headers) == {"A": "b"}
    await call(connection, "change_endpoint", **own, url="https://acme.example:8443/other")
    assert await value(connection, headers) == {}


async def test_the_audit_log_has_each_change_and_no_credential(connection: Connection) -> None:
    own = {"tenant": "acme", "name": await add(connection, secret="a-secret-token", actor="bob"), "actor": "bob"}
    await call(connection, "change_endpoint", **own, url=URL, headers='{"A": "token"}')
    await call(connection, "delete_endpoint", **own)
    logged = "SELECT verb FROM outbox.operation WHERE actor = 'bob' AND detail ->> 'tenant' = 'acme' ORDER BY id"
    assert await column(connection, logged) == ["endpoint add", "endpoint change", "endpoint delete"]
    assert "token" not in str(await rows(connection, "TABLE outbox.operation"))


async def test_no_function_that_users_call_is_compiled_because_it_avoids_sequential_scans(connection):
    found = await rows(
        connection,
        "SELECT p.proname, 'jit=off' = ANY (p.proconfig) FROM pg_proc p"
        " WHERE p.pronamespace = 'outbox'::regnamespace AND 'enable_seqscan=off' = ANY (p.proconfig)"
        " AND (p.prosecdef OR has_function_privilege('outbox_reader', p.oid, 'EXECUTE'))",
    )
    assert {name for name, _ in found} >= {"add_endpoint", "change_endpoint", "longest_wait_s"}
    assert [name for name, off in found if not off] == []
