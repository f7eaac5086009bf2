"""Adding, changing and deleting a tenant's endpoints, and rotating their secrets."""

import asyncio
from typing import Any

import pytest

from relay.endpoints.scope import TenantScope
from relay.errors import InvalidFieldError, NotFoundError, UnreadableCredentialsError
from relay.operator.endpoints import administration, changes, secret_rotation, viewing
from relay.operator.endpoints.changes import EndpointFields
from relay.operator.endpoints.rekey import rekey
from tests.support.endpoints.policy import KEY_BYTES, OTHER_KEY_BYTES
from tests.support.endpoints.rows import BLOCKING, URL, create_endpoint, dump_endpoints, job, with_policy
from tests.support.installation import SECRET
from tests.support.queries import Connection, rows

HEADERS = {"Authorization": "Bearer hunter2-header"}


async def test_plaintext_credentials_are_never_written_to_a_row_even_before_commit(
    acme: TenantScope, connection: Connection
) -> None:
    await connection.execute(
        "CREATE FUNCTION public.spy() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN"
        " ASSERT NEW::text !~ 'hunter2|whsec_'; RETURN NEW; END $$;"
        " CREATE TRIGGER spy BEFORE INSERT OR UPDATE ON outbox.endpoint FOR EACH ROW EXECUTE FUNCTION public.spy()"
    )
    try:
        new = await changes.add(acme, EndpointFields(URL, headers=HEADERS), secret=SECRET)
        changed = await changes.change(acme, new.endpoint.name, EndpointFields(URL + "2", headers=HEADERS))
        await secret_rotation.rotate(acme, changed.name)
    finally:
        await connection.execute("DROP FUNCTION public.spy CASCADE")
    assert (new.secret, changed.url, changed.header_names) == (SECRET, URL + "2", ["Authorization"])
    assert "hunter2" not in await dump_endpoints(connection)
    assert await rows(connection, "SELECT actor, verb FROM outbox.operation WHERE destination > '' ORDER BY id") == [
        ("Ada", f"endpoint {verb}") for verb in ("add", "change", "rotate")
    ]


async def test_concurrent_adds_with_the_same_idempotency_key_create_one_endpoint(acme: TenantScope) -> None:
    both = await asyncio.gather(
        *(changes.add(acme, EndpointFields(f"{URL}{n}"), idempotency_key="k") for n in range(2))
    )
    assert sorted(each.created for each in both) == [False, True]
    assert len({(each.endpoint.name, each.endpoint.url, each.secret) for each in both}) == 1


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("url", "ftp://127.0.0.1/hunter2"),
        ("url", "http://user:hunter2@127.0.0.1/"),
        ("url", "http://127.0.0.1/hunter2\0"),
        ("topics", ["internal.topic"]),
        ("topics", []),
        ("topics", ["\ud800"]),
        ("description", "x" * 1025),
        ("headers", {"Relay-Topic": "hunter2"}),
        ("filter", '{"path": 7}'),
        ("filter", '{"path": "$.a", "gte": Infinity}'),
        ("on_dead", "never"),
    ],
)
async def test_invalid_endpoint_field_is_identified_in_the_error_and_nothing_is_written(
    acme: TenantScope, connection: Connection, field: str, value: Any
) -> None:
    name = await create_endpoint(acme)
    before, fields = await dump_endpoints(connection), EndpointFields(**{"url": URL + "2", field: value})
    for attempt in (changes.add(acme, fields), changes.change(acme, name, fields)):
        with pytest.raises(InvalidFieldError) as refusal:
            await attempt
        assert refusal.value.field == field
        assert "hunter2" not in str(refusal.value)
    assert await dump_endpoints(connection) == before


async def test_url_change_removes_the_headers_only_if_the_origin_changes(acme: TenantScope) -> None:
    name = await create_endpoint(acme, headers=HEADERS)
    assert (await changes.change(acme, name, EndpointFields("http://127.0.0.1:9/other"))).header_names == [
        "Authorization"
    ]
    assert (await changes.change(acme, name, EndpointFields("http://127.0.0.2:9/other"))).header_names == []


async def test_endpoint_filter_can_be_set_and_removed(acme: TenantScope) -> None:
    name = await create_endpoint(acme)
    changed = await changes.change(acme, name, EndpointFields(filter='{"path": "$.total", "gte": 1}'))
    assert (changed.filter, changed.why) == ({"path": "$.total", "gte": 1}, "no jobs are waiting")
    assert (await changes.change(acme, name, EndpointFields(filter=changes.NO_FILTER))).filter is None


async def test_endpoint_added_through_sql_is_encrypted_when_its_url_is_first_read(
    acme: TenantScope, connection: Connection
) -> None:
    [(name,)] = await rows(connection, "SELECT outbox.add_endpoint('acme', %s)", URL)
    assert "is waiting for a replica" in (await viewing.show(acme, name, with_url=False)).why
    assert (await viewing.show(acme, name, with_url=True)).url == URL
    assert "hunter2" not in await dump_endpoints(connection)


async def test_too_deeply_nested_filter_added_through_sql_is_shown_as_an_endpoint_error(
    acme: TenantScope, connection: Connection
) -> None:
    deep = '{"not":' * 1_000 + "{}" + "}" * 1_000
    await connection.execute("SELECT outbox.add_endpoint('acme', %s, filter => %s)", (URL, deep))
    [shown] = await viewing.list_endpoints(acme, with_url=True)
    assert (shown.filter, str(shown.fault).startswith("filter:")) == (None, True)


async def test_rotation_replaces_an_invalid_secret_imported_through_sql(
    acme: TenantScope, connection: Connection
) -> None:
    [(name,)] = await rows(connection, "SELECT outbox.add_endpoint('acme', %s, secret => 'whsec_not base64')", URL)
    assert "secret:" in (await viewing.show(acme, name, with_url=True)).why
    assert (await secret_rotation.rotate(acme, name)).previous_until == []
    assert (await viewing.show(acme, name, with_url=True)).fault is None


async def test_secret_rotation_keeps_at_most_four_previous_secrets(acme: TenantScope) -> None:
    name = await create_endpoint(acme)
    counts = [len((await secret_rotation.rotate(acme, name)).previous_until) for _ in range(6)]
    assert counts == [1, 2, 3, 4, 4, 4]
    assert (await secret_rotation.rotate(acme, name, secret=SECRET, overlap_s=0)).previous_until == []
    assert await secret_rotation.rotate(acme, name, secret=SECRET) == secret_rotation.CurrentSecret(name, SECRET, [])


async def test_only_an_operator_can_enable_an_endpoint_that_an_operator_disabled(acme: TenantScope) -> None:
    name = await create_endpoint(acme)
    assert "disabled by the operator" in (await administration.disable(acme, name)).why
    with pytest.raises(InvalidFieldError, match="only the operator"):
        await changes.resume(acme, name)
    enabled = await administration.enable(acme, name)
    assert (enabled.state, enabled.missed_until is None) == ("active", False)


async def test_show_endpoint_explains_why_its_jobs_are_waiting(acme: TenantScope, connection: Connection) -> None:
    name = await create_endpoint(acme, on_dead="block")
    blocking = await job(connection, "acme", BLOCKING, entity_key="a")
    await job(connection, "acme", {"status": "'blocked'"}, entity_key="a")
    await job(connection, "acme")
    shown = await viewing.show(acme, name, with_url=False)
    assert (shown.waiting, shown.dead, shown.blocking_job, shown.url) == (2, 1, blocking, None)
    assert "resend or skip" in shown.why
    await connection.execute(
        "UPDATE outbox.endpoint SET failing_since = '2026-01-02 03:04:05Z', failing_why = 'HTTP 503', probing = true,"
        " probe_at = '2200-01-01Z'"
    )
    assert (await viewing.show(acme, name, with_url=False)).why == (
        "the endpoint has been failing since 2026-01-02 03:04:05Z (HTTP 503); the next try "
        "for entities that are not blocked is at 2200-01-01 00:00:00Z; "
        "a job has failed permanently and blocks the later jobs of its entity; resend or skip it"
    )
    paused = await changes.pause(acme, name)
    assert ("until it is resumed" in paused.why, paused.next_try_at) == (True, None)


async def test_show_endpoint_lists_the_failing_topics_if_only_some_jobs_fail(
    acme: TenantScope, connection: Connection
) -> None:
    name = await create_endpoint(acme)
    await job(connection, "acme", {"attempts": "1", "claims": "1"}, topic="order.shipped")
    await job(connection, "acme")
    assert "jobs with the topic order.shipped have failed, but they do not block other" in (await shown_why(acme, name))
    await connection.execute(
        "UPDATE outbox.endpoint SET failing_since = now(), failing_why = 'HTTP 500', probing = true,"
        " sifts_until = now() + interval '1 h'"
    )
    assert "(HTTP 500), so far for the topic order.shipped;" in await shown_why(acme, name)


async def shown_why(scope, name):
    return (await viewing.show(scope, name, with_url=False)).why


async def test_deleting_an_endpoint_twice_raises_not_found(acme: TenantScope) -> None:
    name = await create_endpoint(acme)
    await changes.delete(acme, name)
    with pytest.raises(NotFoundError):
        await changes.delete(acme, name)


async def test_endpoint_search_paginates_and_filters_by_text_or_tenant(acme: TenantScope, globex: TenantScope) -> None:
    names = [await create_endpoint(acme), await create_endpoint(acme), await create_endpoint(globex)]
    first = await administration.find(acme.database, limit=2)
    second = await administration.find(acme.database, limit=2, cursor=first.cursor)
    assert ([each.name for each in first.endpoints + second.endpoints], second.cursor) == (names, None)
    assert [each.name for each in (await administration.find(acme.database, "LOB")).endpoints] == names[2:]
    assert [each.name for each in (await administration.find(acme.database, tenant="acme")).endpoints] == names[:2]


async def test_endpoint_search_matches_and_returns_the_description(acme: TenantScope) -> None:
    for description in ("Warehouse system", "Shop"):
        await create_endpoint(acme, description=description)
    found = await administration.find(acme.database, "WAREHOUSE")
    assert [each.description for each in found.endpoints] == ["Warehouse system"]


async def test_rekey_skips_a_locked_endpoint_and_leaves_endpoint_versions_unchanged(
    acme: TenantScope, connection: Connection
) -> None:
    locked, free = await create_endpoint(acme), await create_endpoint(acme)
    both, new = with_policy(acme, keys=(OTHER_KEY_BYTES, KEY_BYTES)), with_policy(acme, keys=(OTHER_KEY_BYTES,))
    versions = await rows(connection, "SELECT name, version FROM outbox.endpoint ORDER BY name")
    assert (await rekey(acme.database, new.policy, actor="Ada")).unreadable == 2
    async with connection.transaction():
        await connection.execute("SELECT FROM outbox.endpoint WHERE name = %s FOR UPDATE", (locked,))
        done = await rekey(acme.database, both.policy, actor="Ada")
    assert (done.rekeyed, done.locked, (await viewing.show(new, free, with_url=True)).url) == (1, 1, URL)
    with pytest.raises(UnreadableCredentialsError):
        await secret_rotation.show_secret(new, locked)
    done = await rekey(acme.database, both.policy, actor="Ada")
    assert (done.rekeyed, done.locked, (await viewing.show(new, locked, with_url=True)).url) == (1, 0, URL)
    assert await rows(connection, "SELECT name, version FROM outbox.endpoint ORDER BY name") == versions
