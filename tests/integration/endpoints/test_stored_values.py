"""A validation rule that became stricter after a value was stored applies only when that value is changed."""

import pytest

from relay.errors import InvalidFieldError
from relay.operator.endpoints import changes, secret_rotation, viewing
from relay.operator.endpoints.changes import EndpointFields
from relay.web.portal.endpoint_form import EndpointForm
from tests.support.endpoints.rows import create_endpoint, with_policy

REPEATED = '{"path": "$.a", "exists": false, "exists": true}'
IN_SQL = "SELECT outbox.change_endpoint('acme', %s, headers => %s, filter => %s)"


@pytest.fixture
async def name(acme, connection) -> str:
    """The name of an endpoint whose filter has a duplicate key, which schema 44 accepted but is now invalid."""
    name = await create_endpoint(acme)
    await connection.execute("UPDATE outbox.endpoint SET filter = %s", [REPEATED])
    return name


async def fault(scope, name: str) -> str | None:
    return (await viewing.show(scope, name, with_url=True)).fault


@pytest.mark.parametrize(
    "fields",
    [
        EndpointFields(headers={"X-A": "b"}),
        EndpointFields(url="http://127.0.0.1:9/new"),
        EndpointFields(headers={}, filter=REPEATED),
    ],
)
async def test_changing_other_fields_does_not_revalidate_a_legacy_filter(acme, name, fields):
    assert (await changes.change(acme, name, fields)).fault is None


async def test_secret_rotation_does_not_revalidate_a_legacy_filter(acme, name):
    await secret_rotation.rotate(acme, name)
    assert await fault(acme, name) is None


async def test_changing_headers_through_sql_does_not_revalidate_a_legacy_filter(acme, name, connection):
    await connection.execute(IN_SQL, [name, '{"X-A": "b"}', None])
    assert await fault(acme, name) is None


async def test_portal_form_can_be_saved_with_an_unchanged_legacy_filter(acme, name):
    endpoint = await viewing.show(acme, name, with_url=True)
    assert (await changes.change(acme, name, EndpointForm.from_endpoint(endpoint).to_update(endpoint))).fault is None


async def test_disabling_insecure_http_does_not_invalidate_an_unchanged_http_url(acme, name):
    assert (
        await changes.change(with_policy(acme, insecure_http=False), name, EndpointFields(headers={}))
    ).fault is None


async def test_new_filter_with_a_duplicate_key_is_rejected(acme, name):
    with pytest.raises(InvalidFieldError, match="filter"):
        await changes.change(acme, name, EndpointFields(filter=REPEATED.replace("$.a", "$.b")))


@pytest.mark.parametrize("headers", [None, '{"X-A": "b"}'])
async def test_invalid_filter_set_through_sql_remains_an_endpoint_error_until_corrected(
    acme, name, connection, headers
):
    await connection.execute(IN_SQL, [name, headers, REPEATED.replace("$.a", "$.b")])
    assert (await fault(acme, name)).startswith("filter")
    assert (await changes.change(acme, name, EndpointFields(headers={}))).fault.startswith("filter")
    assert (await changes.change(acme, name, EndpointFields(filter=changes.NO_FILTER))).fault is None
