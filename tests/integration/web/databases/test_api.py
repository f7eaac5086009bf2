"""With multiple databases, each API route accesses only the database named in its path."""

import asyncio
from typing import Any

from openapi_spec_validator import OpenAPIV31SpecValidator

from relay.config.portal_keys import PortalKeys
from relay.web.admin.openapi import document
from tests.integration.web.databases.outboxes import HOOK, contents
from tests.support.databases import PASSWORD, silent_server
from tests.support.endpoints.policy import POLICY
from tests.support.web.dashboard import ENDPOINTS_TOKEN, TOKENS, ServedDashboard, multidb_site
from tests.support.web.routes import API

NORTH, SOUTH = "/admin/api/v1/databases/north", "/admin/api/v1/databases/south"
PER_DATABASE_ROUTES = [
    (each.method, each.example.removeprefix("/admin/api/v1")) for each in API if "/v1/" in each.example
]
BODIES: dict[str, dict[str, Any]] = {
    "/replays": {"destination": "search"},
    "/dead/redrive": {"ids": [1]},
    "/dead/discard": {"ids": [2]},
    "/jobs/retry": {"ids": [131]},
    "/jobs/cancel": {"ids": [118]},
    "/jobs/erase": {"ids": [116], "why": "test"},
}


async def test_no_route_shows_or_changes_another_database(
    dashboard: ServedDashboard, seeded_dsns: dict[str, str]
) -> None:
    for name, other in (("north", "south"), ("south", "north")):
        before, texts = await contents(seeded_dsns[other]), ""
        async with dashboard.api_client(TOKENS["admin"]) as program:
            for method, path in PER_DATABASE_ROUTES:
                body = BODIES.get(path, {}) if method == "POST" else None
                response = await program.request(method, f"/admin/api/v1/databases/{name}{path}", json=body)
                assert response.status_code == 200, (path, response.text)
                texts += response.text
        assert f"only-in-{name}" in texts
        assert f"only-in-{other}" not in texts
        assert await contents(seeded_dsns[other]) == before


async def test_tenants_with_the_same_name_in_two_databases_are_isolated(
    dashboard: ServedDashboard, seeded_dsns: dict[str, str]
) -> None:
    tenant = "tenants/eu%2Facme"
    async with dashboard.api_client(ENDPOINTS_TOKEN) as program:
        added = (await program.post(f"{NORTH}/{tenant}/endpoints", json=HOOK)).json()["endpoint"]
        before = await contents(seeded_dsns["north"])
        assert added["tenant"] == "eu/acme"
        assert (await program.get(f"{SOUTH}/{tenant}/endpoints")).json() == {"endpoints": []}
        for method, end in (("GET", ""), ("GET", "/secret"), ("POST", "/pause"), ("DELETE", "")):
            response = await program.request(method, f"{SOUTH}/{tenant}/endpoints/{added['name']}{end}")
            assert response.status_code == 404
        assert (await program.post(f"{SOUTH}/{tenant}/erase")).status_code == 200
        assert len((await program.get(f"{NORTH}/{tenant}/endpoints")).json()["endpoints"]) == 1
    assert await contents(seeded_dsns["north"]) == before


async def test_portal_link_token_contains_the_database_name(dashboard: ServedDashboard) -> None:
    async with dashboard.api_client(ENDPOINTS_TOKEN) as program:
        links = [(await program.post(f"{each}/tenants/acme/portal/link")).json()["url"] for each in (NORTH, SOUTH)]
    assert [PortalKeys(POLICY.keys).token_database(link.split("#")[1]) for link in links] == ["north", "south"]


async def test_path_without_a_database_returns_400_with_the_correct_path() -> None:
    async with silent_server() as silent, multidb_site({"north": silent.dsn}, base="/relay") as site:
        async with site.api_client(TOKENS["admin"]) as program:
            for method, path in (*PER_DATABASE_ROUTES, ("GET", "/tenants/eu%2Facme/endpoints")):
                response = await program.request(method, f"/admin/api/v1{path}")
                assert response.status_code == 400
                assert response.json()["error"].endswith(f"/relay/api/v1/databases/NAME{path.split('?')[0]}")
        assert not silent.connections


async def test_token_roles_apply_per_database_and_401_does_not_reveal_database_names(
    dashboard: ServedDashboard,
) -> None:
    async def statuses(token: str | None, database: str) -> list[int]:
        asked = (("GET", "status"), ("POST", "route"), ("GET", "topics"), ("POST", "tenants/acme/portal/link"))
        async with dashboard.api_client(token) as program:
            responses = [
                await program.request(how, f"/admin/api/v1/databases/{database}/{path}") for how, path in asked
            ]
        return [each.status_code for each in responses]

    assert await statuses(None, "north") == await statuses(None, "west") == [401, 401, 401, 401]
    assert await statuses(ENDPOINTS_TOKEN, "north") == [403, 403, 200, 200]
    assert await statuses(TOKENS["viewer"], "north") == [200, 403, 200, 403]
    for unknown in ("west", "NORTH", "%00", "%ff", "x" * 500):
        assert await statuses(TOKENS["admin"], unknown) == [404, 404, 404, 404]


async def test_bulk_discard_in_a_named_database_rejects_unknown_parameters(
    dashboard: ServedDashboard,
) -> None:
    async with dashboard.api_client(TOKENS["admin"]) as program:
        response = await program.post(f"{NORTH}/dead/discard?customer=42", json={"destination": "billing"})
    assert response.status_code == 400


async def test_unreachable_database_returns_503_with_its_name_but_not_its_password() -> None:
    async with (
        silent_server() as silent,
        multidb_site({"north": silent.dsn}, timeout_s=0.2) as site,
        site.api_client(TOKENS["viewer"]) as program,
    ):
        response = await program.get(f"{NORTH}/status")
    assert response.status_code == 503
    assert response.json()["error"].startswith("the database north cannot be used")
    assert PASSWORD not in response.text


async def test_unresponsive_database_does_not_block_requests_for_another_database(database: str) -> None:
    async with (
        silent_server() as silent,
        multidb_site({"north": silent.dsn, "south": database}) as site,
        site.api_client(TOKENS["viewer"]) as program,
    ):
        waiting = [asyncio.create_task(program.get(f"{NORTH}/status")) for _ in range(10)]
        await silent.asked.wait()
        assert (await program.get(f"{SOUTH}/status")).status_code == 200
        assert [each.cancel() for each in waiting] == [True] * 10


async def test_openapi_document_prefixes_every_route_with_the_database(dashboard: ServedDashboard) -> None:
    async with dashboard.api_client(ENDPOINTS_TOKEN) as program:
        served = (await program.get("/admin/api/openapi.json")).json()
    # Validate only two paths, because validating the whole document takes seconds.
    paths = {path: served["paths"][path] for path in ("/v1/databases", "/v1/databases/{database}/jobs/{id}")}
    OpenAPIV31SpecValidator({**served, "paths": paths}).validate()
    expected = {path.replace("/v1/", "/v1/databases/{database}/") for path in document()["paths"]}
    assert served["paths"].keys() - {"/v1/databases"} == expected
