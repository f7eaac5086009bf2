"""The SQL functions that applications use to add, change and delete customer endpoints."""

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

# Invalid values for each argument. Values that must not appear in an error message contain the word `token`.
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


async def test_add_endpoint_error_identifies_the_invalid_argument_without_leaking_secrets(
    connection: Connection,
) -> None:
    for field, values in (INVALID | ONLY_WHEN_ADDING).items():
        for each in values:
            await assert_refused(connection, "add_endpoint", field, {"tenant": "acme", "url": URL, field: each})
    assert await value(connection, COUNT) == 0


async def test_change_endpoint_error_identifies_the_invalid_argument_without_leaking_secrets(
    connection: Connection,
) -> None:
    valid = {"tenant": "acme", "name": await add(connection), "url": URL}
    before = await rows(connection, ALL)
    for field, values in (INVALID | {"state": ["deleted"]}).items():
        for each in values:
            await assert_refused(connection, "change_endpoint", field, {**valid, field: each})
    assert await rows(connection, ALL) == before


async def test_add_endpoint_fails_if_endpoints_are_not_enabled(connection: Connection) -> None:
    await connection.execute("UPDATE outbox.endpoint_setting SET enabled = false")
    with pytest.raises(errors.CheckViolation, match="endpoints are not enabled"):
        await add(connection)


async def test_add_endpoint_idempotency_key_is_scoped_to_the_tenant(connection: Connection) -> None:
    first, again, other = [await add(connection, tenant, idempotency_key="k") for tenant in ("acme", "acme", "globex")]
    assert first == again != other


@pytest.mark.parametrize(
    ("level", "error"), [("READ COMMITTED", errors.CheckViolation), ("REPEATABLE READ", errors.SerializationFailure)]
)
async def test_concurrent_add_endpoint_calls_cannot_exceed_the_tenant_limit(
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


async def test_endpoint_limit_is_per_tenant_and_excludes_deleted_endpoints(connection: Connection) -> None:
    names = [await add(connection) for _ in range(3)]
    await assert_refused(connection, "add_endpoint", "tenant", {"tenant": "acme", "url": URL})
    await add(connection, "globex")
    assert await call(connection, "delete_endpoint", tenant="acme", name=names[1])
    assert await add(connection) not in names


@pytest.mark.parametrize("tenant", ["globex", None])
async def test_tenant_cannot_change_or_delete_another_tenants_endpoint(
    connection: Connection, tenant: str | None
) -> None:
    name = await add(connection)
    before = await rows(connection, ALL)
    with pytest.raises(errors.NoDataFound):
        await call(connection, "change_endpoint", tenant=tenant, name=name, url="https://globex.example/")
    assert await call(connection, "delete_endpoint", tenant=tenant, name=name) is False
    assert await rows(connection, ALL) == before


async def test_even_the_table_owner_cannot_change_an_endpoints_tenant(connection: Connection) -> None:
    await add(connection)
    with pytest.raises(errors.CheckViolation, match="keeps its name and its tenant"):
        await connection.execute("UPDATE outbox.endpoint SET tenant = 'globex'")


async def test_tenant_cannot_enable_an_endpoint_that_an_operator_disabled(connection: Connection) -> None:
    own = {"tenant": "acme", "name": await add(connection)}
    await connection.execute("UPDATE outbox.endpoint SET state = 'disabled', state_by = 'operator'")
    # Disabling the endpoint again must not change `state_by`, or the tenant could then enable the endpoint.
    await call(connection, "change_endpoint", **own, state="disabled", description="mine")
    for state in ("active", "paused"):
        await assert_refused(connection, "change_endpoint", "state", {**own, "state": state})
    assert await rows(connection, "SELECT state, state_by FROM outbox.endpoint") == [("disabled", "operator")]


async def test_changing_the_url_origin_clears_the_endpoints_headers(connection: Connection) -> None:
    own = {"tenant": "acme", "name": await add(connection, headers='{"A": "b"}')}
    headers = "SELECT unsealed -> 'headers' FROM outbox.endpoint"
    await call(connection, "change_endpoint", **own, url="https://ACME.example/other")
    assert await value(connection, headers) == {"A": "b"}
    await call(connection, "change_endpoint", **own, url="https://acme.example:8443/other")
    assert await value(connection, headers) == {}


async def test_audit_log_records_each_endpoint_change_without_credentials(connection: Connection) -> None:
    own = {"tenant": "acme", "name": await add(connection, secret="a-secret-token", actor="bob"), "actor": "bob"}
    await call(connection, "change_endpoint", **own, url=URL, headers='{"A": "token"}')
    await call(connection, "delete_endpoint", **own)
    logged = "SELECT verb FROM outbox.operation WHERE actor = 'bob' AND detail ->> 'tenant' = 'acme' ORDER BY id"
    assert await column(connection, logged) == ["endpoint add", "endpoint change", "endpoint delete"]
    assert "token" not in str(await rows(connection, "TABLE outbox.operation"))


async def test_user_facing_functions_that_disable_seqscan_also_disable_jit(connection):
    found = await rows(
        connection,
        "SELECT p.proname, 'jit=off' = ANY (p.proconfig) FROM pg_proc p"
        " WHERE p.pronamespace = 'outbox'::regnamespace AND 'enable_seqscan=off' = ANY (p.proconfig)"
        " AND (p.prosecdef OR has_function_privilege('outbox_reader', p.oid, 'EXECUTE'))",
    )
    assert {name for name, _ in found} >= {"add_endpoint", "change_endpoint", "longest_wait_s"}
    assert [name for name, off in found if not off] == []
