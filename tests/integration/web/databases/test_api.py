"""With several databases, each route of the API names one, and reaches no other."""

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
OF_OUTBOX = [(each.method, each.example.removeprefix("/admin/api/v1")) for each in API if "/v1/" in each.example]
BODIES: dict[str, dict[str, Any]] = {
    "/replays": {"destination": "search"},
    "/dead/redrive": {"ids": [1]},
    "/dead/discard": {"ids": [2]},
    "/jobs/retry": {"ids": [131]},
    "/jobs/cancel": {"ids": [118]},
    "/jobs/erase": {"ids": [116], "why": "test"},
}


async def test_no_route_shows_or_changes_another_database(dashboard: ServedDashboard, twins: dict[str, str]) -> None:
    for name, other in (("north", "south"), ("south", "north")):
        before, texts = await contents(twins[other]), ""
        async with dashboard.api_client(TOKENS["admin"]) as program:
            for method, path in OF_OUTBOX:
                body = BODIES.get(path, {}) if method == "POST" else None
                answer = await program.request(method, f"/admin/api/v1/databases/{name}{path}", json=body)
                assert answer.status_code == 200, (path, answer.text)
                texts += answer.text
        assert f"only-in-{name}" in texts
        assert f"only-in-{other}" not in texts
        assert await contents(twins[other]) == before


async def test_the_same_tenant_in_two_databases_is_two_tenants(
    dashboard: ServedDashboard, twins: dict[str, str]
) -> None:
    tenant = "tenants/eu%2Facme"
    async with dashboard.api_client(ENDPOINTS_TOKEN) as program:
        added = (await program.post(f"{NORTH}/{tenant}/endpoints", json=HOOK)).json()["endpoint"]
        before = await contents(twins["north"])
        assert added["tenant"] == "eu/acme"
        assert (await program.get(f"{SOUTH}/{tenant}/endpoints")).json() == {"endpoints": []}
        for method, end in (("GET", ""), ("GET", "/secret"), ("POST", "/pause"), ("DELETE", "")):
            answer = await program.request(method, f"{SOUTH}/{tenant}/endpoints/{added['name']}{end}")
            assert answer.status_code == 404
        assert (await program.post(f"{SOUTH}/{tenant}/erase")).status_code == 200
        assert len((await program.get(f"{NORTH}/{tenant}/endpoints")).json()["endpoints"]) == 1
    assert await contents(twins["north"]) == before


async def test_a_link_to_the_portal_names_its_database(dashboard: ServedDashboard) -> None:
    async with dashboard.api_client(ENDPOINTS_TOKEN) as program:
        links = [(await program.post(f"{each}/tenants/acme/portal/link")).json()["url"] for each in (NORTH, SOUTH)]
    assert [PortalKeys(POLICY.keys).token_database(link.split("#")[1]) for link in links] == ["north", "south"]


async def test_a_path_without_a_database_is_answered_with_the_right_form() -> None:
    async with silent_server() as silent, multidb_site({"north": silent.dsn}, base="/relay") as site:
        async with site.api_client(TOKENS["admin"]) as program:
            for method, path in (*OF_OUTBOX, ("GET", "/tenants/eu%2Facme/endpoints")):
                answer = await program.request(method, f"/admin/api/v1{path}")
                assert answer.status_code == 400
                assert answer.json()["error"].endswith(f"/relay/api/v1/databases/NAME{path.split('?')[0]}")
        assert not silent.connections


async def test_tokens_keep_their_limits_and_only_their_holders_learn_which_names_exist(
    dashboard: ServedDashboard,
) -> None:
    async def statuses(token: str | None, database: str) -> list[int]:
        asked = (("GET", "status"), ("POST", "route"), ("GET", "topics"), ("POST", "tenants/acme/portal/link"))
        async with dashboard.api_client(token) as program:
            answers = [await program.request(how, f"/admin/api/v1/databases/{database}/{path}") for how, path in asked]
        return [each.status_code for each in answers]

    assert await statuses(None, "north") == await statuses(None, "west") == [401, 401, 401, 401]
    assert await statuses(ENDPOINTS_TOKEN, "north") == [403, 403, 200, 200]
    assert await statuses(TOKENS["viewer"], "north") == [200, 403, 200, 403]
    for unknown in ("west", "NORTH", "%00", "%ff", "x" * 500):
        assert await statuses(TOKENS["admin"], unknown) == [404, 404, 404, 404]


async def test_a_change_of_all_jobs_of_a_destination_still_refuses_unknown_parameters(
    dashboard: ServedDashboard,
) -> None:
    async with dashboard.api_client(TOKENS["admin"]) as program:
        answer = await program.post(f"{NORTH}/dead/discard?customer=42", json={"destination": "billing"})
    assert answer.status_code == 400


async def test_an_unreachable_database_is_named_without_its_password() -> None:
    async with (
        silent_server() as silent,
        multidb_site({"north": silent.dsn}, timeout_s=0.2) as site,
        site.api_client(TOKENS["viewer"]) as program,
    ):
        answer = await program.get(f"{NORTH}/status")
    assert answer.status_code == 503
    assert answer.json()["error"].startswith("the database north cannot be used")
    assert PASSWORD not in answer.text


async def test_a_silent_database_delays_no_request_for_another(database: str) -> None:
    async with (
        silent_server() as silent,
        multidb_site({"north": silent.dsn, "south": database}) as site,
        site.api_client(TOKENS["viewer"]) as program,
    ):
        waiting = [asyncio.create_task(program.get(f"{NORTH}/status")) for _ in range(10)]
        await silent.asked.wait()
        assert (await program.get(f"{SOUTH}/status")).status_code == 200
        assert [each.cancel() for each in waiting] == [True] * 10


async def test_the_document_has_every_route_with_a_database(dashboard: ServedDashboard) -> None:
    async with dashboard.api_client(ENDPOINTS_TOKEN) as program:
        served = (await program.get("/admin/api/openapi.json")).json()
    # The validator takes seconds for the whole document.
    paths = {path: served["paths"][path] for path in ("/v1/databases", "/v1/databases/{database}/jobs/{id}")}
    OpenAPIV31SpecValidator({**served, "paths": paths}).validate()
    expected = {path.replace("/v1/", "/v1/databases/{database}/") for path in document()["paths"]}
    assert served["paths"].keys() - {"/v1/databases"} == expected
