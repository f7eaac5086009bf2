"""How general operator commands, such as `relay check`, and the admin dashboard handle endpoints."""

import json
from dataclasses import replace

from relay.endpoints.scope import TenantScope
from relay.operator.bulk.batches import SCAN_SIZE
from relay.operator.bulk.dead_letters import DeadLetters
from relay.operator.bulk.route import Routed, route
from relay.operator.destinations.registry import Destinations
from relay.operator.endpoints import administration, changes
from relay.operator.jobs.selection import Selection
from relay.operator.jobs.single import Jobs
from tests.integration.endpoints.commands import run_text
from tests.support.endpoints.installation import SECTION
from tests.support.endpoints.policy import POLICY
from tests.support.endpoints.rows import DEAD, create_endpoint, job
from tests.support.installation import Installation
from tests.support.queries import Connection, rows
from tests.support.web.dashboard import TOKENS, form_token, log_in, site


async def findings(installation: Installation) -> list[tuple[str, str]]:
    lines = map(json.loads, (await installation.command("check", "--json")).output.splitlines())
    return [(each["level"], each["sentence"]) for each in lines if each["subject"] == "endpoints"]


async def why(scope: TenantScope, job_id: int) -> str:
    [shown] = await Jobs(scope.database, actor="Ada").show(str(job_id), by_key=False, attempt_limits={}, content=False)
    assert shown.job.tenant == scope.tenant
    return shown.why


async def test_check_and_status_commands_accept_a_config_with_only_endpoints(installation: Installation) -> None:
    assert "the catalog of 3 topics matches" in await run_text(installation, "check")
    assert "0 endpoints: 0 failing" in await run_text(installation, "status")


async def test_check_reports_catalog_differences_missing_keys_and_a_missing_endpoints_section(
    installation: Installation, acme: TenantScope
) -> None:
    await create_endpoint(acme)
    other = {"topics": {**SECTION["topics"], "new": {}}, "max_per_tenant": 3, "keys": [{"env": "OTHER_KEY"}]}
    installation.configure({}, endpoints={**SECTION, **other})
    differs, lacks = await findings(installation)
    assert (differs[0], "in max_per_tenant, topic new;" in differs[1]) == ("warning", True)
    assert (lacks[0], "is missing the key for 1 endpoint " in lacks[1]) == ("fault", True)
    installation.configure({})
    [(level, message)] = await findings(installation)
    assert (level, "no endpoints section" in message) == ("fault", True)
    assert "to stop customer webhooks for all services" in message


async def test_commands_for_configured_destinations_reject_an_endpoint_name(
    installation: Installation, acme: TenantScope
) -> None:
    name = await create_endpoint(acme)
    for line, code in (
        ("pause", 5),
        ("ping", 2),
        ("replay --since 1h --yes --destination", 5),
        ("backfill --from a", 5),
    ):
        assert "is an endpoint" in await run_text(installation, line, name, code=code)
    assert "0 dead letters" in await run_text(installation, "dead list --destination", name)


async def test_job_show_command_explains_why_an_endpoint_job_is_waiting(
    acme: TenantScope, connection: Connection
) -> None:
    name = await create_endpoint(acme)
    job_id = await job(connection, "acme")
    assert "no replica" in await why(acme, job_id)
    await changes.pause(acme, name)
    assert (await why(acme, job_id)).startswith(f"endpoint {name} was paused at ")
    await changes.delete(acme, name)
    assert await why(acme, job_id) == f"endpoint {name} was deleted, so a replica will discard the job"


async def test_job_discarded_for_lack_of_a_subscriber_cannot_be_redriven(
    acme: TenantScope, connection: Connection
) -> None:
    job_id = await job(connection, "acme")
    assert "none of the tenant's endpoints" in await why(acme, job_id)
    report = await DeadLetters(acme.database, actor="Ada").redrive(Selection(ids=(job_id,)), force=True)
    assert (report.changed, report.refused, "had no subscriber" in report.reasons[0]) == (0, 1, True)


async def test_route_command_sends_an_unrouted_job_to_its_tenants_endpoints(
    acme: TenantScope, connection: Connection
) -> None:
    name = await create_endpoint(acme)
    await connection.execute("UPDATE outbox.topic SET routed = false")
    for tenant in ("acme", "globex"):
        await job(connection, tenant)
    await connection.execute("UPDATE outbox.topic SET routed = true")
    await route(acme.database, report := Routed(dry_run=False), actor="Ada")
    assert (report.routed, report.unrouted, report.destinations) == (1, 1, {"ep.*": 1})
    found = await rows(connection, "SELECT destination, discard_reason FROM outbox.job ORDER BY id")
    assert found == [(name, None), (None, "no subscriber")]


async def test_dead_letter_list_excludes_endpoint_jobs_unless_the_endpoint_is_specified(
    acme: TenantScope, connection: Connection
) -> None:
    name = await create_endpoint(acme)
    await connection.execute(
        "INSERT INTO outbox.job (tenant, topic, payload) SELECT 'acme', 'order.paid', '{}' FROM generate_series(0, %s)",
        (SCAN_SIZE,),
    )
    await connection.execute("UPDATE outbox.job SET status = 'dead', finished_at = now(), holds_lane = false")
    ids = [await job(connection, "acme", DEAD, destination=each) for each in ("billing", "epsilon", "search")]
    letters = DeadLetters(acme.database, actor="Ada")
    page = await letters.page(Selection(), after=None, limit=50, behind_cap=1)
    assert ([each.id for each in page.jobs], page.after) == (ids, None)
    assert len(await letters.find(Selection(destination=name))) == SCAN_SIZE + 1
    assert name not in [each.name for each in (await Destinations(acme.database).status()).destinations]


async def test_dashboard_can_find_show_disable_and_enable_an_endpoint(
    database: str, acme: TenantScope, connection: Connection
) -> None:
    tenant = replace(acme, tenant="<b>acme</b>")
    name = await create_endpoint(tenant, description="<b>ours</b>", filter='{"path": "$.a", "eq": "<b>"}')
    job_id = await job(connection, tenant.tenant, DEAD)
    async with site(database, endpoints=POLICY) as found, found.browser() as admin, found.browser() as viewer:
        await log_in(admin, TOKENS["admin"], name="Ada")
        await log_in(viewer, TOKENS["viewer"])
        overview, disable = await viewer.get("/admin/"), f"/admin/endpoints/{name}/disable"
        assert ("/admin/endpoints" in overview.text, name in overview.text) == (True, False)
        assert (await viewer.post(disable, data={"form_token": form_token(overview)})).status_code == 403
        assert (await admin.post(disable, data={"why": "abuse"})).status_code == 403
        await admin.post(disable, data={"form_token": form_token(await admin.get(disable)), "why": "abuse"})
        for path, words in (
            ("endpoints?search=acme&state=disabled", name),
            (f"destinations/{name}", "was disabled by the operator"),
            (f"jobs/{job_id}", "&lt;b&gt;acme"),
        ):
            page = (await viewer.get(f"/admin/{path}", follow_redirects=True)).text
            assert (words in page, "<b>" in page, "hunter2" in page) == (True, False, False), path
        enable = f"/admin/endpoints/{name}/enable"
        await admin.post(enable, data={"form_token": form_token(await admin.get(enable))})
    assert [each.state for each in (await administration.find(acme.database)).endpoints] == ["active"]
