"""Sends problematic text to every route, in one path parameter or field at a time."""

import json
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, cast
from urllib.parse import quote, urlencode

import httpx
import pytest

from relay.web.admin.access import ProxyAuth
from relay.web.admin.app import mount
from relay.web.admin.openapi import document
from relay.web.admin.params import DEAD_FILTERS, JOB_FILTERS
from relay.web.admin.service import AdminService
from relay.web.portal.app import Portal
from relay.web.portal.guard import COOKIE
from relay.web.ui.submission import FORM_TOKEN
from tests.integration.text.environment import POLICY, TextEnvironment
from tests.support.endpoints.rows import BLOCKING, DONE, create_endpoint, job
from tests.support.web import portal
from tests.support.web.dashboard import TOKENS
from tests.support.web.forms import hidden_fields
from tests.support.web.routes import all_routes

TEXTS = ("Ada’s 🛒", "a\0b")
# Routes share their field parsers, so these texts are sent only to the THOROUGH routes, which together cover every kind
# of field.
MORE_TEXTS = ("a\ud800", "9" * 5_000, "//[é\n%", "9999-W52")
THOROUGH = re.compile(
    r"GET (/admin/(login|static/{name}|dead|api/v1/(jobs|endpoints|tenants/{tenant}/jobs))|.*/events)"
    r"|POST (/admin/(login|api/v1/(replays|dead/redrive|tenants/{tenant}/endpoints))|.*/(rotate|pause|new))"
)
# Raw JSON values that `json.dumps` would not produce.
VALUES = ("9" * 5_000, "1e999", "[" * 900 + "]" * 900, '{"not": ' * 5_000 + "1" + "}" * 5_000)
LEAKED_PYTHON_ERROR = re.compile(
    r"Traceback|[a-z]Error\b|Expecting |recursion|codec can|set_int_max|invalid literal|out of range|Invalid IPv6"
    r"|object has no|could not convert|NFKC|label empty|cast to integer|only ASCII|padding"
)


class _Unused:
    replica = "here"
    has_endpoints = True


ADMIN = sorted(all_routes([mount(cast("AdminService", _Unused()), TOKENS, ProxyAuth())]))
PORTAL = [(each.method, each.path) for each in Portal(cast("Any", None), portal.policy(), POLICY).pages]
# The fields of each dashboard page, by path suffix. The API's fields come from its OpenAPI document.
CHANGE = {"GET": ("id", "destination"), "POST": ("ids", "destination", "why")}
ADMIN_FIELDS: Mapping[str, Mapping[str, tuple[str, ...]]] = {
    "/login": {"GET": ("next",), "POST": ("next", "name")},
    "/admin/dead": {"GET": (*DEAD_FILTERS, "after")},
    "/admin/jobs": {"GET": (*JOB_FILTERS, "q", "cursor")},
    "/attempts": {"GET": ("destination", "entity")},
    "/destinations/{name}": {"GET": ("period",)},
    "/pause": {"POST": ("why", "for")},
    "/endpoints": {"GET": ("search", "state", "cursor")},
    "/route": {"GET": ("topic",), "POST": ("topic", "why")},
    "/replays/new": {"GET": (*DEAD_FILTERS[:-1], "limit", "rate")},
    "/replays": {"POST": (*DEAD_FILTERS[:-1], "limit", "rate", "why")},
    **dict.fromkeys(("/redrive", "/discard", "/retry", "/jobs/cancel", "/erase"), CHANGE),
}
SETTINGS = {"POST": ("url", "description", "topics", "filter", "on_dead", "headers", "key")}
PORTAL_FIELDS: Mapping[str, Mapping[str, tuple[str, ...]]] = {
    "/new": SETTINGS,
    "/settings": SETTINGS,
    "/test": {"POST": ("topic",)},
    "/events": {"GET": ("endpoint", "topic", "entity", "key", "since", "until", "status", "after")},
    "{endpoint}/resend": {"POST": ("since", "after")},
    "/resend/delivered": {
        "GET": ("since", "until", "topic", "edit"),
        "POST": ("since", "until", "topic", "after", "revision", "warned"),
    },
    "/": {"GET": ("done",)},
}


@dataclass(frozen=True)
class Asked:
    """A valid request from which the tests derive variants. If `as_json` is set, the `fields` values are JSON text."""

    method: str
    path: str
    parts: Mapping[str, str]
    fields: Mapping[str, str]
    as_json: bool = False
    headers: Mapping[str, str] = field(default_factory=dict)

    def variants(self, kinds: Mapping[str, str], *, quick: bool) -> Iterator[tuple[str, Asked]]:
        """Yields a labeled copy of the request for each test text in each path parameter and field.

        `kinds` maps each field to a JSON template, in which TEXT is replaced.
        """
        is_thorough = not quick and THOROUGH.fullmatch(f"{self.method} {self.path}")
        for text in TEXTS + (MORE_TEXTS if is_thorough else ()):
            for name in re.findall(r"{(\w+)}", self.path):
                yield f"{name}={text[:20]!a}", replace(self, parts={**self.parts, name: text})
            for name, kind in kinds.items():
                value = kind.replace("TEXT", json.dumps(text)) if self.as_json else text
                yield f"{name}={text[:20]!a}", replace(self, fields={**self.fields, name: value})
        for value in VALUES if self.as_json and is_thorough else ():
            for name in kinds:
                yield f"{name}={value[:20]}", replace(self, fields={**self.fields, name: value})

    async def send(self, client: httpx.AsyncClient) -> httpx.Response:
        """Sends the request. A lone surrogate is encoded as invalid UTF-8."""
        parts = {name: quote(text, safe="", errors="surrogatepass") for name, text in self.parts.items()}
        path, content = self.path.format_map(parts), urlencode(self.fields, errors="surrogatepass")
        if self.method == "GET":
            return await client.get(f"{path}?{content}", headers=self.headers)
        if self.as_json:
            content = "{" + ", ".join(f'"{name}": {value}' for name, value in self.fields.items()) + "}"
        return await client.request(self.method, path, content=content, headers=self.headers)


def fields_of(table: Mapping[str, Mapping[str, tuple[str, ...]]], method: str, path: str) -> dict[str, str]:
    names = next((each.get(method, ()) for end, each in table.items() if path.endswith(end)), None)
    return dict.fromkeys(("why",) if names is None and method == "POST" else names or (), "TEXT")


def api_fields(method: str, path: str) -> dict[str, str]:
    operation = PATHS.get(path.removeprefix("/admin/api"), {}).get(method.lower(), {})
    query = {each["name"]: "TEXT" for each in operation.get("parameters", ()) if each["in"] == "query"}
    forms = {"topics": "[TEXT]", "ids": "[TEXT]", "headers": "{TEXT: TEXT}", "filter": '{"path": "$", "eq": TEXT}'}
    body = operation["requestBody"]["content"]["application/json"]["schema"] if "requestBody" in operation else {}
    return query | {name: forms.get(name, "TEXT") for name in body.get("properties", ())}


PATHS = document()["paths"]


async def check(client: httpx.AsyncClient, asked: Asked, kinds: Mapping[str, str], *, quick: bool = False) -> None:
    found = []
    for what, variant in asked.variants(kinds, quick=quick):
        response = await variant.send(client)
        if response.status_code >= 500 or (response.status_code >= 400 and LEAKED_PYTHON_ERROR.search(response.text)):
            found.append(f"{what}: {response.status_code} {portal.text(response)[-200:]}")
    if found:
        pytest.fail("\n".join(found))


async def owned(world: TextEnvironment, tenant: str) -> tuple[str, int]:
    """Creates an endpoint with a dead letter for `tenant`. Returns the endpoint's name and the job's id."""
    name = await create_endpoint(replace(world.scope, tenant=tenant), world.url)
    return name, await job(world.connection, tenant, BLOCKING, entity_key="order-1")


@pytest.mark.parametrize(("method", "path"), ADMIN)
async def test_unusual_text_causes_no_internal_error_in_the_dashboard_or_api(
    world: TextEnvironment, method: str, path: str
) -> None:
    await check_admin_route(world, method, path, quick=True)


@pytest.mark.long
@pytest.mark.parametrize(("method", "path"), [route for route in ADMIN if THOROUGH.fullmatch(" ".join(route))])
async def test_oversized_or_malformed_value_causes_no_internal_error_in_the_dashboard_or_api(
    world: TextEnvironment, method: str, path: str
) -> None:
    await check_admin_route(world, method, path, quick=False)


async def check_admin_route(world: TextEnvironment, method: str, path: str, *, quick: bool) -> None:
    tenant = f"{method} {path} {quick}"
    name, job_id = await owned(world, tenant)
    is_api = path.startswith("/admin/api/")
    kinds = api_fields(method, path) if is_api else fields_of(ADMIN_FIELDS, method, path)
    valid: dict[str, Any] = {"url": world.url, "since": "1d", "why": "a test"}
    valid |= {"destination": "search"} if "replays" in path else {"ids": [job_id] if is_api else job_id}
    as_json = is_api and method != "GET"
    fields = {key: json.dumps(value) if as_json else str(value) for key, value in valid.items() if key in kinds}
    asked = Asked(
        method,
        path.replace("/static", "/static/{name}"),
        {"tenant": tenant, "name": "billing" if "/destinations/" in path else name, "id": str(job_id)},
        fields if is_api or method == "GET" else {**fields, FORM_TOKEN: world.form_token, "token": TOKENS["admin"]},
        as_json,
    )
    async with world.dashboard.api_client(TOKENS["admin"]) as client:
        # Send the cookie as a fixed header, so that requests to the login and logout routes do not change it.
        client.headers.update({"Origin": world.dashboard.origin, "Cookie": world.cookie})
        await check(client, asked, kinds, quick=quick)
        of_tenant = f"api/v1/tenants/{quote(tenant, safe='')}/endpoints"
        for later in () if method == "GET" else ("operations", f"endpoints/{name}", f"jobs/{job_id}", of_tenant):
            assert (await client.get(f"/admin/{later}")).status_code in {200, 404}, later


@pytest.mark.parametrize(("method", "path"), PORTAL)
async def test_unusual_text_causes_no_internal_error_in_the_portal(
    world: TextEnvironment, method: str, path: str
) -> None:
    tenant = f"{method} {path}"
    name, job_id = await owned(world, tenant)
    customer = await world.portal.enter(tenant)
    fields = {FORM_TOKEN: customer.form_token, "url": world.url, "topics": "*", "since": "1d"}
    if method == "POST" and path.endswith("/resend/delivered"):
        await job(world.connection, tenant, DONE)
        fields |= hidden_fields(await customer.get(f"{path.format(endpoint=name)}?since=1d"))
    asked = Asked(
        method,
        customer.home + path,
        {"endpoint": name, "event": portal.KEYS.encrypt_text(tenant, str(job_id))},
        fields,
        headers={"Cookie": f"{COOKIE}={customer.token}", "Origin": portal.ORIGIN},
    )
    await check(customer.client, asked, fields_of(PORTAL_FIELDS, method, path))
    for later in () if method == "GET" else ("/", f"/endpoints/{name}", f"/endpoints/{name}/settings"):
        assert (await customer.get(later)).status_code in {200, 404}, later


@pytest.mark.parametrize("header", ["Origin", "Host", "Cookie", "Authorization", "X-Forwarded-Proto"])
@pytest.mark.parametrize(
    "value", [b"http://[", b"[", b"Bearer \xff\xfe", b"relay_session=\xe9.\xe9; portal_session=\xe9"]
)
async def test_malformed_header_causes_no_server_error(world: TextEnvironment, header: str, value: bytes) -> None:
    home = (await world.portal.enter()).home
    async with world.dashboard.browser() as browser:
        for client, method, path in (
            *((browser, "GET", f"/admin{path}") for path in ("", "/", "/login", "/dead/", "/none", "/api/v1/topics")),
            (browser, "POST", "/admin/login"),
            *((world.portal.client, "GET", path) for path in (f"{home}/", "/open", "/none", "/static/%00")),
            (world.portal.client, "POST", "/open"),
        ):
            assert (await client.request(method, path, headers={header.encode(): value})).status_code < 500, path
