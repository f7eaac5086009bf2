"""An endpoint's filter is parsed, shown and saved exactly as written, or else rejected."""

import html
import re
from collections.abc import AsyncIterator

import httpx
import pytest

from relay.endpoints.validation import validate_filter
from relay.errors import InvalidFieldError
from relay.rules.matching.filters import evaluate
from tests.support.endpoints.fixtures import installation  # noqa: F401 - a fixture
from tests.support.endpoints.policy import POLICY
from tests.support.endpoints.rows import (
    URL,
    create_endpoint,  # noqa: F401 - a fixture
)
from tests.support.installation import Installation
from tests.support.queries import Connection, rows
from tests.support.web.dashboard import TOKENS, log_in, site
from tests.support.web.portal import Customer, text

EXACT = '{"path": "$.a", "in": [1.000000000000000001, 1e-400, 19.90, 12345678901234567890123]}'
TWICE = '{"path": "$.a", "eq": 1, "eq": 2}'
ENDPOINTS = "/admin/api/v1/tenants/acme/endpoints"


@pytest.fixture
async def api(database: str) -> AsyncIterator[httpx.AsyncClient]:
    async with site(database, endpoints=POLICY) as found, found.api_client(TOKENS["admin"]) as client:
        client.headers["Origin"] = found.origin
        yield client


async def stored(connection: Connection) -> list[str]:
    return [each for (each,) in await rows(connection, "SELECT filter::text FROM outbox.endpoint")]


async def by_sql(connection: Connection, written: str) -> str:
    [(name,)] = await rows(connection, "SELECT outbox.add_endpoint('acme', %s, filter => %s::json)", URL, written)
    return str(name)


async def save_again(customer: Customer, name: str) -> httpx.Response:
    page = await customer.get(f"/endpoints/{name}/settings")
    [shown] = re.findall(r'name="filter"[^>]*>(.*?)</textarea>', page.text, re.DOTALL)
    return await customer.post(
        f"/endpoints/{name}/settings", {"url": URL, "topics": "*", "filter": html.unescape(shown)}
    )


@pytest.mark.parametrize(
    ("number", "passes"), [("1.000000000000000001", True), ("1.0", False), ("1e-400", True), ("0", False)]
)
def test_filter_compares_numbers_with_full_precision(number: str, *, passes: bool) -> None:
    assert evaluate(validate_filter(EXACT), b'{"a": %s}' % number.encode()) is passes


async def test_api_stores_and_returns_filter_numbers_with_full_precision(
    api: httpx.AsyncClient, connection: Connection
) -> None:
    response = await api.post(ENDPOINTS, content=f'{{"url": "{URL}", "filter": {EXACT}}}')
    assert f'"filter": {EXACT}' in response.text
    assert [response.json()["endpoint"]["filter_text"]] == await stored(connection) == [EXACT]


async def test_portal_stores_filter_numbers_with_full_precision(customer: Customer, connection: Connection) -> None:
    await customer.post("/endpoints/new", {"url": URL, "topics": "*", "filter": EXACT})
    assert await stored(connection) == [EXACT]


async def test_endpoint_add_prints_filter_numbers_with_full_precision(installation: Installation) -> None:  # noqa: F811
    for options in ((), ("--json",)):
        assert EXACT in (await installation.command("endpoint", "add", "acme", URL, "--filter", EXACT, *options)).output


async def test_filter_added_through_sql_is_shown_and_saved_again_unchanged(
    customer: Customer, api: httpx.AsyncClient, connection: Connection
) -> None:
    name = await by_sql(connection, EXACT)
    await log_in(api, TOKENS["viewer"])
    assert EXACT in await customer.read(f"/endpoints/{name}")
    assert EXACT in text(await api.get(f"/admin/endpoints/{name}"))
    assert (await save_again(customer, name)).status_code == 303
    assert await stored(connection) == [EXACT]


@pytest.mark.parametrize("written", [TWICE, '{"path": "$.a", "equals": 1}'])
async def test_saving_the_settings_form_does_not_silently_remove_an_invalid_filter(
    customer: Customer, connection: Connection, written: str
) -> None:
    assert (await save_again(customer, await by_sql(connection, written))).status_code == 400
    assert await stored(connection) == [written]


async def test_api_rejects_a_filter_with_a_duplicate_key(api: httpx.AsyncClient) -> None:
    response = await api.post(ENDPOINTS, content=f'{{"url": "{URL}", "filter": {{"not": {TWICE}}}}}')
    assert response.json()["error"] == "filter: has the same key twice; list the conditions under all or any"


def test_already_stored_filter_with_a_duplicate_key_still_evaluates() -> None:
    assert evaluate(validate_filter(TWICE, stored=True), b'{"a": 2}') is True


@pytest.mark.parametrize(
    ("written", "message"),
    [
        ("total > 100", "not valid JSON at character 1 of line 1"),
        ('{"path": "$.a",', "not valid JSON: unexpected end of input"),
        ('{"path": "$.a", "eq": NaN}', "not valid JSON: NaN is not allowed"),
        pytest.param("[" * 100_000, "nested too deeply", id="deep"),
        pytest.param('{"path": "$.a", "eq": %s}' % ("9" * 5_000), "a finite number", id="long"),
        ('{"path": "$.a", "eq": 1e-99999999999999999999}', "a finite number"),
    ],
)
def test_unparsable_filter_is_rejected_with_a_readable_message(written: str, message: str) -> None:
    with pytest.raises(InvalidFieldError, match=message):
        validate_filter(written)
