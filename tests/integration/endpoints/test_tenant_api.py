"""The HTTP API for managing endpoints. The test cases are generated from the API's route table."""

import json
from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import Any, cast
from urllib.parse import quote

import httpx
import pytest

from relay.endpoints.scope import TenantScope
from relay.web.admin.access import Authenticator, ProxyAuth
from relay.web.admin.app import mount
from relay.web.admin.service import AdminService
from tests.integration.web.openapi import DOCUMENT, validate_response
from tests.support.endpoints.policy import POLICY, policy
from tests.support.endpoints.rows import (
    BLOCKING,
    URL,
    create_endpoint,
    delivered_ago,
    dump_endpoints,
    job,
    record_failure,
)
from tests.support.queries import Connection, rows
from tests.support.receiver import Receiver
from tests.support.web.dashboard import ENDPOINTS_TOKEN, TOKENS, ServedDashboard, log_in, site
from tests.support.web.routes import all_routes, is_for_endpoints

API = "/admin/api"


class _Unused:
    replica = "here"
    has_endpoints = True


ROUTES = [
    (method, path.removeprefix(API))
    for method, path in all_routes([mount(cast("AdminService", _Unused()), TOKENS, ProxyAuth())])
    if path.startswith(f"{API}/v1/")
]
OF_TENANT = [(method, path) for method, path in ROUTES if "{tenant}" in path]
FOR_ENDPOINTS = [(method, path) for method, path in ROUTES if is_for_endpoints(path)]
# Values for the required fields of request bodies.
REQUIRED = {"url": URL, "since": "1h"}


@dataclass(frozen=True)
class Owned:
    """The name of an endpoint of the tenant acme, and the id of its dead job that blocks an entity."""

    name: str
    id: int


@pytest.fixture
async def owned(acme: TenantScope, connection: Connection, receiver: Receiver) -> Owned:
    name = await create_endpoint(
        acme, receiver.url("/hunter2-path"), on_dead="block", headers={"X-Key": "hunter2-header"}
    )
    job_id = await job(connection, "acme", BLOCKING, entity_key="order-of-acme")
    await record_failure(connection, job_id)
    return Owned(name, job_id)


@pytest.fixture(scope="module")
async def shared(with_indexes: str) -> AsyncIterator[ServedDashboard]:
    async with site(with_indexes, endpoints=POLICY, viewer_payloads=False) as found:
        yield found


@pytest.fixture
async def application(shared: ServedDashboard, database: str) -> AsyncIterator[httpx.AsyncClient]:
    """A client that uses the endpoints token and validates every response against the OpenAPI document."""

    async def validate(response: httpx.Response) -> None:
        await response.aread()
        path = response.request.url.raw_path.decode().partition("?")[0].removeprefix(API)
        validate_response(response.request.method, path, response.status_code, response.json())

    assert database
    async with shared.api_client(ENDPOINTS_TOKEN) as client:
        client.event_hooks["response"] = [validate]
        yield client


async def send(client: httpx.AsyncClient, method: str, path: str, owned: Owned, tenant: str = "acme") -> httpx.Response:
    """Sends a minimal valid request to a route. Raises KeyError if the path has an unknown parameter."""
    content = DOCUMENT["paths"][path][method.lower()].get("requestBody", {}).get("content", {})
    body = {name: REQUIRED[name] for each in content.values() for name in each["schema"].get("required", ())}
    target = API + path.format(tenant=tenant, name=owned.name, id=owned.id)
    return await client.request(method, target, json=body or None)


async def stored_rows(connection: Connection) -> list[tuple[Any, ...]]:
    return await rows(
        connection,
        "SELECT e::text FROM outbox.endpoint e WHERE tenant = 'acme' UNION ALL SELECT j::text FROM outbox.job j"
        " UNION ALL SELECT a::text FROM outbox.attempt a ORDER BY 1",
    )


def test_openapi_document_lists_exactly_the_endpoint_routes() -> None:
    documented = [(method.upper(), path) for path, item in DOCUMENT["paths"].items() for method in item]
    assert sorted(each for each in documented if is_for_endpoints(each[1])) == sorted(FOR_ENDPOINTS)


@pytest.mark.parametrize(("method", "path"), OF_TENANT)
async def test_no_route_can_access_another_tenants_endpoint_or_job(
    application: httpx.AsyncClient, owned: Owned, globex: TenantScope, connection: Connection, receiver: Receiver,
    method: str, path: str,
) -> None:  # fmt: skip
    await create_endpoint(globex)
    before = await stored_rows(connection)
    response = await send(application, method, path, owned, "globex")
    if path.count("{") > 1:
        missing = await send(application, method, path, Owned("ep." + "0" * 20, 999), "globex")
        assert (response.status_code, response.json()) == (404, missing.json())
    else:
        assert response.status_code == 200
    assert not any(word in response.text for word in (owned.name, "acme"))
    assert (await stored_rows(connection), receiver.arrivals) == (before, [])
    if path.endswith("{id}/retry"):
        await send(application, method, path.replace("retry", "resend"), owned)
    assert (await send(application, method, path, owned)).status_code == 200


async def test_job_filters_cannot_return_another_tenants_jobs(application: httpx.AsyncClient, owned: Owned) -> None:
    for query in (f"endpoint={owned.name}", "entity=order-of-acme", f"cursor={owned.id + 1}"):
        pages = [(await application.get(f"{API}/v1/tenants/{each}/jobs?{query}")).json() for each in ("acme", "acm")]
        assert [len(page["jobs"]) for page in pages] == [1, 0]


async def test_endpoints_token_cannot_access_operator_routes_or_the_dashboard(
    shared: ServedDashboard, application: httpx.AsyncClient, owned: Owned
) -> None:
    for method, path in set(ROUTES) - {*OF_TENANT, ("GET", "/v1/topics")}:
        target = API + path.format(name=owned.name, id=owned.id)
        assert (await application.request(method, target)).status_code == 403, path
    async with shared.browser() as browser:
        assert (await log_in(browser, ENDPOINTS_TOKEN)).status_code == 403
        assert (await browser.get("/admin/")).status_code == 303


@pytest.mark.parametrize("role", ["endpoints", "viewer"])
def test_admin_session_cannot_be_forged_when_only_a_non_admin_token_is_configured(role: Any) -> None:
    access = Authenticator({role: ENDPOINTS_TOKEN})
    assert access.read_session(access.start_session("admin")[1]) is None


async def test_viewer_token_cannot_modify_endpoints_or_read_credentials(
    shared: ServedDashboard, owned: Owned, connection: Connection
) -> None:
    before = await dump_endpoints(connection)
    async with shared.api_client(TOKENS["viewer"]) as viewer, shared.api_client(None) as nobody:
        for method, path in FOR_ENDPOINTS:
            response = await send(viewer, method, path, owned)
            assert response.status_code == (200 if method == "GET" and not path.endswith("/secret") else 403), path
            assert not any(word in response.text for word in ("hunter2", "whsec_", 'order_id\\": 7', "busy")), path
            assert (await send(nobody, method, path, owned)).status_code == 401
    assert await dump_endpoints(connection) == before


async def test_endpoints_token_cannot_resume_an_endpoint_that_an_admin_disabled(
    shared: ServedDashboard, application: httpx.AsyncClient, owned: Owned
) -> None:
    async with shared.api_client(TOKENS["admin"]) as admin:
        await send(admin, "POST", "/v1/endpoints/{name}/disable", owned)
        refused = await send(application, "POST", "/v1/tenants/{tenant}/endpoints/{name}/resume", owned)
        assert (refused.status_code, refused.json()["field"]) == (400, "state")
        assert (await send(admin, "POST", "/v1/endpoints/{name}/enable", owned)).json()["state"] == "active"


async def test_tenant_path_segment_accepts_any_url_encoded_text_up_to_255_bytes(
    application: httpx.AsyncClient, connection: Connection
) -> None:
    tenants = ["a/b", "a%2Fb", "a/endpoints", " a\n", "ü?#+", "..", "x" * 255]
    for tenant in tenants:
        path = f"{API}/v1/tenants/{quote(tenant, safe='').replace('.', '%2E')}/endpoints"
        await application.post(path, json={"url": URL})
        assert [each["tenant"] for each in (await application.get(path)).json()["endpoints"]] == [tenant]
    assert await rows(connection, "SELECT tenant FROM outbox.endpoint ORDER BY created_at") == [(t,) for t in tenants]
    for invalid in ("%00", "%FF", "x" * 256):
        assert (await application.get(f"{API}/v1/tenants/{invalid}/endpoints")).json()["field"] == "tenant"


async def test_validation_error_identifies_the_field_and_writes_nothing(
    application: httpx.AsyncClient, connection: Connection
) -> None:
    before, path = await dump_endpoints(connection), f"{API}/v1/tenants/acme/endpoints"
    for field, value in (
        ("url", 7),
        ("url", "mailto:a"),
        ("topics", "*"),
        ("topics", [1]),
        ("topics", ["internal"]),
        ("headers", {"X-A": 1}),
        ("filter", {"path": "\0"}),
        ("secret", "a"),
        ("idempotency_key", ""),
        ("uri", URL),
        ("by", "\0"),
        ("by", "x" * 81),
        ("why", "\0"),
        ("why", "x" * 1_001),
    ):
        response = await application.post(path, content=json.dumps({"url": URL, field: value}))
        assert (response.status_code, response.json()["field"]) == (400, field)
    for content, status, start in ((b"{}", 400, "url:"), (b"[]", 400, "body:"), (b" " * 65_537, 413, "body:")):
        response = await application.post(path, content=content)
        assert (response.status_code, response.json()["error"].split()[0]) == (status, start)
    for field in ("entity", "key"):
        assert (await application.get(f"{API}/v1/tenants/acme/jobs?{field}=%00")).json()["field"] == field
    assert await dump_endpoints(connection) == before


async def test_adding_an_endpoint_over_the_tenant_limit_returns_400(
    application: httpx.AsyncClient, connection: Connection
) -> None:
    await connection.execute("UPDATE outbox.endpoint_setting SET max_per_tenant = 1")
    responses = [await application.post(f"{API}/v1/tenants/acme/endpoints", json={"url": URL}) for _ in range(2)]
    assert [each.status_code for each in responses] == [200, 400]
    assert "too many endpoints" in responses[1].json()["error"]


async def test_exhausted_quota_returns_429_with_a_retry_after_header(database: str, owned: Owned) -> None:
    async with site(database, endpoints=policy(tests_per_hour=0)) as found, found.api_client(ENDPOINTS_TOKEN) as client:
        response = await send(client, "POST", "/v1/tenants/{tenant}/endpoints/{name}/test", owned)
    assert (response.status_code, response.headers["Retry-After"]) == (429, "3600")


async def test_every_endpoint_route_returns_409_without_an_endpoints_section(database: str, owned: Owned) -> None:
    async with site(database) as found, found.api_client(TOKENS["admin"]) as admin:
        for method, path in FOR_ENDPOINTS:
            response = await send(admin, method, path, owned)
            assert (response.status_code, "no endpoints section" in response.text) == (409, True), path


async def test_add_and_change_responses_include_warnings_and_differing_fields(
    application: httpx.AsyncClient, acme: TenantScope
) -> None:
    name, path = await create_endpoint(acme, headers={"X-Key": "a"}), f"{API}/v1/tenants/acme/endpoints"
    first, second = [
        (await application.post(path, json={"url": url, "idempotency_key": "k"})).json() for url in (URL, URL + "2")
    ]
    assert ([each["code"] for each in first["warnings"]], first["differs"]) == (["duplicate_url"], [])
    assert (second["endpoint"], second["created"], second["differs"]) == (first["endpoint"], False, ["url"])
    moved = (await application.patch(f"{path}/{name}", json={"url": "https://127.0.0.1:9/"})).json()
    assert (moved["name"], [each["code"] for each in moved["warnings"]]) == (name, ["headers_removed"])


async def test_api_rejects_httpx_options_that_would_load_python_code(
    application: httpx.AsyncClient, owned: Owned
) -> None:
    path, code = f"{API}/v1/tenants/acme/endpoints", {"httpx": {"auth": "httpx:Auth"}}
    added_one = await application.post(path, json={"url": URL, **code})
    changed = await application.patch(f"{path}/{owned.name}", json=code)
    assert [(each.is_client_error, "httpx" in each.text) for each in (added_one, changed)] == [(True, True)] * 2


async def test_portal_link_includes_theme_options_and_an_unknown_theme_is_rejected(
    application: httpx.AsyncClient,
) -> None:
    path = f"{API}/v1/tenants/acme/portal/link"
    assert "/open#" in (await application.post(path)).json()["url"]
    chosen = await application.post(path, json={"theme": "dark", "hide_header": True})
    assert "/open?look=dark-bare#" in chosen.json()["url"]
    assert (await application.post(path, json={"theme": "blue"})).json()["field"] == "theme"


async def test_resend_selects_delivered_jobs_only_with_the_delivered_option(
    application: httpx.AsyncClient, owned: Owned, connection: Connection
) -> None:
    wanted = await job(connection, "acme", delivered_ago("3 h"))
    await job(connection, "acme", delivered_ago("3 h"), topic="invoice.sent")
    await job(connection, "acme", delivered_ago("1 h"))
    path = f"{API}/v1/tenants/acme/endpoints/{owned.name}/resend"
    body = {"since": "6h", "until": "2h", "topic": "order.paid"}
    assert (await application.post(path, json=body)).json()["field"] == "until"
    result = (await application.post(path, json={**body, "delivered": True})).json()
    assert (result["resent"], result["cursor"]) == (1, None)
    assert await rows(connection, "SELECT id FROM outbox.job WHERE status = 'pending'") == [(wanted,)]


@pytest.mark.parametrize("dry_run", [True, False])
async def test_resend_warns_about_an_incomplete_history_and_failed_events(application, owned, connection, dry_run):
    await job(connection, "acme", delivered_ago("1 h"))
    await connection.execute("INSERT INTO outbox.pruned_history VALUES (true, now() - interval '2 h', now())")
    path = f"{API}/v1/tenants/acme/endpoints/{owned.name}/resend"
    result = (await application.post(path, json={"since": "6h", "delivered": True, "dry_run": dry_run})).json()
    codes = [warning["code"] for warning in result["warnings"]]
    assert (result["resent"], codes) == (1, ["incomplete_history", "failed_events"])
    assert bool(await rows(connection, "SELECT FROM outbox.job WHERE status = 'pending'")) != dry_run


async def test_stop_ends_a_resend(application, owned, connection):
    await job(connection, "acme", delivered_ago("1 h"))
    path = f"{API}/v1/tenants/acme/endpoints/{owned.name}/resend"
    await application.post(path, json={"since": "6h", "delivered": True})
    result = (await application.post(f"{path}/stop", json={})).json()
    assert result == {"stopped": 1, "finishing": 0, "running": 0, "cursor": None}


@pytest.mark.parametrize("is_single", [True, False])
@pytest.mark.parametrize(
    ("choice", "status", "count"), [({}, 409, 0), ({"force": True}, 200, 1), ({"with_later": True}, 200, 2)]
)
async def test_resend_needs_a_choice_to_exceed_its_selection(
    application, owned, connection, is_single, choice, status, count
):
    ids = [await job(connection, "acme", delivered_ago(age), entity_key="order-9") for age in ("3 h", "1 h")]
    path = f"jobs/{ids[0]}" if is_single else f"endpoints/{owned.name}"
    body = choice if is_single else {"delivered": True, "since": "6h", "until": "2h", **choice}
    assert (await application.post(f"{API}/v1/tenants/acme/{path}/resend", json=body)).status_code == status
    assert len(await rows(connection, "SELECT FROM outbox.job WHERE status = 'pending'")) == count
