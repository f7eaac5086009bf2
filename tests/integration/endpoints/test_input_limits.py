"""An endpoint's limits stand in the SQL functions and in relay/endpoints/validation.py. These tests compare them."""

import json

import pytest
from psycopg import errors

from relay.endpoints.validation import MAX_HEADER_BYTES, MAX_HEADERS, MAX_URL_LENGTH
from relay.errors import InvalidFieldError
from relay.model.error_codes import parse_invalid_field
from relay.operator.endpoints import changes, viewing
from tests.integration.schema.tenants import add
from tests.support.endpoints.rows import URL, with_policy

# What the text of a JSON object has beside one name and its value: {"": ""}
PUNCTUATION = 8


def url(length):
    return {"url": URL.ljust(length, "x")}


def header(size):
    return {"headers": {"A": "x" * (size - 1)}}


def headers(count):
    return {"headers": {f"X-{number}": "1" for number in range(count)}}


async def refused_by_sql(connection, given):
    """Returns the field that outbox.add_endpoint refuses, if any."""
    arguments = {name: json.dumps(value) if name == "headers" else value for name, value in given.items()}
    try:
        await add(connection, "globex", **{"url": URL, **arguments})
    except errors.CheckViolation as error:
        return error.diag.column_name
    return None


async def refused_by_python(scope, given):
    """Returns the field that the API refuses, if any. It passes SQL neither the path nor the headers nor the secret."""
    try:
        fields = changes.EndpointFields(given.get("url", URL), headers=given.get("headers"))
        await changes.add(scope, fields, secret=given.get("secret"))
    except InvalidFieldError as error:
        return error.field
    return None


@pytest.mark.parametrize(
    ("inside", "outside"),
    [
        pytest.param(url(MAX_URL_LENGTH), url(MAX_URL_LENGTH + 1), id="longest url"),
        pytest.param({"secret": "x" * 8}, {"secret": "x" * 7}, id="shortest secret"),
        pytest.param({"secret": "x" * 256}, {"secret": "x" * 257}, id="longest secret"),
    ],
)
async def test_both_have_the_same_limit(acme, connection, inside, outside):
    [field] = inside
    assert [await refused_by_sql(connection, each) for each in (inside, outside)] == [None, field]
    assert [await refused_by_python(acme, each) for each in (inside, outside)] == [None, field]


@pytest.mark.parametrize(("allowed", "field"), [(True, None), (False, "url")])
async def test_both_accept_plain_http_only_if_it_is_allowed(acme, connection, allowed, field):
    await connection.execute("UPDATE outbox.endpoint_setting SET insecure_http = %s", (allowed,))
    assert await refused_by_sql(connection, {}) == field
    # The database allows it again, so that a refusal is Python's.
    await connection.execute("UPDATE outbox.endpoint_setting SET insecure_http = true")
    assert await refused_by_python(with_policy(acme, insecure_http=allowed), {}) == field


async def test_both_allow_headers_the_same_bytes_but_sql_counts_their_punctuation(acme, connection):
    sizes = (MAX_HEADER_BYTES, MAX_HEADER_BYTES + 1)
    assert [await refused_by_sql(connection, header(size - PUNCTUATION)) for size in sizes] == [None, "headers"]
    assert [await refused_by_python(acme, header(size)) for size in sizes] == [None, "headers"]


async def test_sql_leaves_the_number_of_headers_to_the_seal(acme, globex, connection):
    counts = (MAX_HEADERS, MAX_HEADERS + 1)
    assert [await refused_by_python(acme, headers(count)) for count in counts] == [None, "headers"]
    assert [await refused_by_sql(connection, headers(count)) for count in counts] == [None, None]
    sealed = await viewing.list_endpoints(globex, with_url=True)
    assert [parse_invalid_field(each.fault or "") for each in sealed] == [None, "headers"]
