"""The SQL functions and relay/endpoints/validation.py enforce the same limits on an endpoint's fields."""

import json

import pytest
from psycopg import errors

from relay.endpoints.validation import MAX_HEADER_BYTES, MAX_HEADERS, MAX_URL_LENGTH
from relay.errors import InvalidFieldError
from relay.model.error_codes import parse_invalid_field
from relay.operator.endpoints import changes, viewing
from tests.integration.schema.tenants import add
from tests.support.endpoints.rows import URL, with_policy

# The bytes of punctuation in a JSON object with one name and one value: {"": ""}
PUNCTUATION = 8


def url(length):
    return {"url": URL.ljust(length, "x")}


def header(size):
    return {"headers": {"A": "x" * (size - 1)}}


def headers(count):
    return {"headers": {f"X-{number}": "1" for number in range(count)}}


async def rejected_by_sql(connection, given):
    """Returns the name of the field that `outbox.add_endpoint` rejects, or None."""
    arguments = {name: json.dumps(value) if name == "headers" else value for name, value in given.items()}
    try:
        await add(connection, "globex", **{"url": URL, **arguments})
    except errors.CheckViolation as error:
        return error.diag.column_name
    return None


async def rejected_by_python(scope, given):
    """Returns the name of the field that the Python API rejects, or None.

    The API does not pass the plaintext URL path, headers or secret to SQL, so only Python validates those values.
    """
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
async def test_sql_and_python_enforce_the_same_url_and_secret_length_limits(acme, connection, inside, outside):
    [field] = inside
    assert [await rejected_by_sql(connection, each) for each in (inside, outside)] == [None, field]
    assert [await rejected_by_python(acme, each) for each in (inside, outside)] == [None, field]


@pytest.mark.parametrize(("allowed", "field"), [(True, None), (False, "url")])
async def test_sql_and_python_accept_plain_http_only_with_insecure_http(acme, connection, allowed, field):
    await connection.execute("UPDATE outbox.endpoint_setting SET insecure_http = %s", (allowed,))
    assert await rejected_by_sql(connection, {}) == field
    # Allow plain HTTP in the database, so that only the Python validation can reject the URL.
    await connection.execute("UPDATE outbox.endpoint_setting SET insecure_http = true")
    assert await rejected_by_python(with_policy(acme, insecure_http=allowed), {}) == field


async def test_sql_and_python_share_the_header_size_limit_but_sql_counts_json_punctuation(acme, connection):
    sizes = (MAX_HEADER_BYTES, MAX_HEADER_BYTES + 1)
    assert [await rejected_by_sql(connection, header(size - PUNCTUATION)) for size in sizes] == [None, "headers"]
    assert [await rejected_by_python(acme, header(size)) for size in sizes] == [None, "headers"]


async def test_header_count_of_an_endpoint_added_through_sql_is_checked_on_encryption(acme, globex, connection):
    counts = (MAX_HEADERS, MAX_HEADERS + 1)
    assert [await rejected_by_python(acme, headers(count)) for count in counts] == [None, "headers"]
    assert [await rejected_by_sql(connection, headers(count)) for count in counts] == [None, None]
    sealed = await viewing.list_endpoints(globex, with_url=True)
    assert [parse_invalid_field(each.fault or "") for each in sealed] == [None, "headers"]
