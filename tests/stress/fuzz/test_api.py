"""Fuzz every dashboard and API route with valid and invalid input. No request may return a 5xx status."""

import json
from collections.abc import Mapping
from contextlib import AsyncExitStack
from typing import Any
from urllib.parse import quote, urlencode

import httpx
from hypothesis import given
from hypothesis import strategies as st

from relay.database.connection.pool import Database
from relay.database.schema.migrate import migrate
from relay.endpoints.scope import TenantScope
from relay.operator.endpoints.catalog import sync_catalog
from relay.web.admin.openapi import document
from tests.stress.fuzz.common import Fuzz, count_outcome, private_loop, texts
from tests.support.databases import connected
from tests.support.endpoints.policy import policy
from tests.support.endpoints.rows import URL, create_endpoint
from tests.support.web.dashboard import TOKENS, form_token, log_in, site
from tests.support.web.seed import seed

_DOCUMENT = document()
# Test events are disabled and no replica runs, so nothing is sent to a generated URL.
_POLICY = policy(tests_per_hour=0)
_numbers = st.integers(-1, 130) | st.integers() | st.sampled_from([2**63 - 1, 2**63])
_whole = st.recursive(
    st.one_of(st.none(), st.booleans(), _numbers, st.floats(allow_nan=False), texts),
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(texts, inner, max_size=3),
    max_leaves=6,
)
_object = st.fixed_dictionaries(
    {},
    optional={
        "ids": st.lists(_numbers, max_size=4) | _whole,
        "dry_run": st.booleans() | _whole,
        "force": st.booleans() | _whole,
        "delivered": st.booleans() | _whole,
        "why": texts | _whole,
        "by": texts | _whole,
    },
)
_endpoint = st.fixed_dictionaries(
    {"url": st.just(URL) | texts.map(lambda text: f"http://127.0.0.1:9/{text}") | _whole},
    optional={
        "topics": st.lists(st.just("order.*") | texts, max_size=2),
        "description": texts,
        "headers": st.dictionaries(texts, texts, max_size=2),
        "filter": st.fixed_dictionaries({"path": st.just("$.a") | texts, "eq": _whole}) | _whole,
    },
) | st.dictionaries(st.sampled_from(["secret", "overlap_s", "since", "cursor", "topic"]), texts | _whole, max_size=2)
_content = st.one_of(
    _endpoint.map(lambda given: json.dumps(given).encode()),
    _object.map(lambda given: json.dumps(given).encode()),
    _object.map(lambda given: json.dumps(given).encode()),
    st.dictionaries(texts, _whole, max_size=2).map(lambda given: json.dumps(given).encode()),
    st.binary(max_size=40),
    st.sampled_from([b"", b"[" * 50_000, b"x" * 70_000, b'{"ids": [1' + b"0" * 5000 + b"]}", b'{"ids": [1e999]}']),
)
_asked = st.dictionaries(
    st.sampled_from(
        ["destination", "topic", "entity", "since", "until", "error", "limit", "after", "key", "q", "next", "id"]
    ),
    texts | _numbers.map(str) | st.from_regex(r"[0-9]{1,6}[smhd]|[0-9T:-]{8,20}Z?", fullmatch=True),
    max_size=3,
)  # fmt: skip
_PAGES = ["/", "/login", "/dead", "/jobs", "/operations", "/dead/redrive", "/dead/discard", "/static/app.css"]
_PAGES += ["/jobs/{id}", "/jobs/{id}/cancel", "/destinations/{name}", "/static/{name}", "/{name}"]
_PAGES += ["/destinations", "/endpoints", "/endpoints/{name}"]
_FORMS = ["/dead/redrive", "/dead/discard", "/jobs/{id}/cancel", "/destinations/{name}/pause", "/logout"]
_ROUTES = [
    *((method.upper(), f"/admin/api{path}") for path, methods in _DOCUMENT["paths"].items() for method in methods),
    *(("GET", f"/admin{path}") for path in _PAGES),
    *(("POST", f"/admin{path}") for path in _FORMS),
]
_headers = st.dictionaries(
    st.sampled_from(["Cookie", "Origin", "Content-Type", "X-Forwarded-Proto", "Accept", "Sec-Fetch-Site", "Range"]),
    st.binary(max_size=20).map(lambda value: bytes(byte for byte in value if byte > 31 and byte != 127).strip()),
    max_size=1,
)
# Exclude line breaks: such a path matches no route, so the server's generic 404 handles it instead of the dashboard.
_places = st.one_of(_numbers.map(str), st.sampled_from(["billing", "search", "nobody"]), texts).filter(
    lambda place: "\n" not in place
)


def test_no_request_gets_a_server_error(fuzz: Fuzz, new_database: str) -> None:
    with private_loop() as (runner, stack):
        runner.run(migrate(new_database, endpoints=True))
        endpoint = runner.run(_endpoint_of_acme(new_database))
        program, browser, token = runner.run(_clients(stack, new_database))

        @given(st.sampled_from(_ROUTES), _places, _asked, _content, _headers)
        def check(
            route: tuple[str, str], place: str, asked: dict[str, str], content: bytes, headers: dict[str, bytes]
        ) -> None:
            method, pattern = route
            if "{tenant}" in pattern and len(place) % 4:
                pattern = pattern.replace("{tenant}", "acme").replace("{name}", endpoint)
            path = (
                pattern.replace("{tenant}", _quoted(place))
                .replace("{id}", _quoted(place))
                .replace("{name}", _quoted(place))
            )
            client = program if "/api/" in path else browser
            query = urlencode(asked, errors="replace")
            if method == "POST" and client is browser:
                content = urlencode({**asked, "ids": place, "form_token": token}, errors="replace").encode()
            request = client.build_request(method, f"{path}?{query}", content=content, headers=headers)  # type: ignore[arg-type]
            response = runner.run(client.send(request))
            count_outcome(f"answered {response.status_code // 100}xx")
            _well(response)

        fuzz(check, share=0.02)


async def _endpoint_of_acme(dsn: str) -> str:
    async with Database(dsn, name="fuzz") as database:
        await sync_catalog(database, _POLICY, generation=0, actor="fuzz")
        return await create_endpoint(TenantScope(database, _POLICY, "acme", "fuzz"))


async def _clients(stack: AsyncExitStack, dsn: str) -> tuple[httpx.AsyncClient, httpx.AsyncClient, str]:
    """Seeds the outbox, and returns an admin API client, a logged-in admin browser, and the browser's form token."""
    found = await stack.enter_async_context(site(dsn, endpoints=_POLICY))
    async with connected(dsn) as connection:
        await seed(connection)
    program = await stack.enter_async_context(found.api_client(TOKENS["admin"]))
    browser = await stack.enter_async_context(found.browser())
    await log_in(browser, TOKENS["admin"], name="Ada")
    return program, browser, form_token(await browser.get("/admin/"))


def _quoted(place: str) -> str:
    return quote(place.encode("utf-8", "replace"), safe="") or "%20"


def _well(response: httpx.Response) -> None:
    assert response.status_code < 500, response.text
    assert not any(token in response.text for token in TOKENS.values())
    assert response.headers["x-content-type-options"] == "nosniff"
    if response.headers.get("content-type") == "application/json":
        document: Mapping[str, Any] = response.json()
        assert response.status_code == 200 or (document.keys() - {"field"} == {"error"} and document["error"])
