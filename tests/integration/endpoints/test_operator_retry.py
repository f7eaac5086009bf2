"""When an operator retries the jobs of a failing endpoint, the endpoint's next probe becomes due immediately."""

import re

import pytest

from relay.endpoints.scope import TenantScope
from relay.operator.bulk.retries import Retries
from relay.operator.endpoints import changes
from relay.operator.jobs.selection import Selection
from tests.integration.endpoints.failing import PROBING, is_loadable
from tests.support.endpoints.policy import POLICY
from tests.support.endpoints.rows import BACKING_OFF, EARLY_TRY_DUE, create_endpoint, job
from tests.support.queries import Connection, rows
from tests.support.web.dashboard import TOKENS, form_token, log_in, site

PLANNED = "SELECT tenant FROM outbox.endpoint WHERE probe_at IS NOT NULL ORDER BY tenant"


@pytest.mark.parametrize("state", [BACKING_OFF, EARLY_TRY_DUE, {}], ids=["backing off", "early try due", "due"])
@pytest.mark.parametrize("by", ["ids", "tenant", "destination", "topic"])
async def test_operator_retry_schedules_a_recovery_probe_only_for_endpoints_of_selected_jobs(
    acme: TenantScope, globex: TenantScope, connection: Connection, state: dict[str, str], by: str
) -> None:
    name, _ = await create_endpoint(acme), await create_endpoint(globex)
    ids = tuple([await job(connection, "acme", state) for _ in range(2)])
    await job(connection, "globex", {**state, "topic": "'order.shipped'"})
    await connection.execute(PROBING)
    selection = {
        "ids": Selection(ids=ids),
        "tenant": Selection(tenant="acme"),
        "destination": Selection(destination=name),
        "topic": Selection(topic="order.paid"),
    }[by]
    retries = Retries(acme.database, actor="Ada")

    assert (await retries.retry(selection, dry_run=True)).changed == 2
    assert not await is_loadable(acme, name)
    report = await retries.retry(selection, why="repaired")

    assert (report.matched, report.destinations, report.reasons) == (2, {name: 2}, [])
    assert await rows(connection, PLANNED) == [("globex",)]
    assert await is_loadable(acme, name)
    recorded = "SELECT actor, destination, detail FROM outbox.operation WHERE verb = 'endpoint retry'"
    assert await rows(connection, recorded) == [("Ada", name, {"tenant": "acme", "why": "repaired"})]
    assert await rows(connection, "SELECT used FROM outbox.tenant_allowance") == []


async def test_operator_retry_rejects_a_scheduled_job_and_a_job_of_a_paused_endpoint(
    acme: TenantScope, globex: TenantScope, connection: Connection
) -> None:
    _, paused = await create_endpoint(acme), await create_endpoint(globex)
    ids = await job(connection, "acme", {"run_at": "now() + interval '1 h'"}), await job(connection, "globex")
    await changes.pause(globex, paused)
    await connection.execute(PROBING)

    report = await Retries(acme.database, actor="Ada").retry(Selection(ids=ids))

    assert (report.changed, report.refused) == (0, 2)
    assert await rows(connection, PLANNED) == [("acme",), ("globex",)]


async def test_operator_retry_skips_and_reports_a_locked_endpoint_but_retries_the_others(
    acme: TenantScope, globex: TenantScope, connection: Connection
) -> None:
    held, free = await create_endpoint(acme), await create_endpoint(globex)
    for tenant in ("acme", "globex"):
        await job(connection, tenant, BACKING_OFF)
    await connection.execute(PROBING)
    retries = Retries(acme.database, actor="Ada")

    async with connection.transaction():
        await connection.execute("SELECT FROM outbox.endpoint WHERE tenant = 'acme' FOR UPDATE")
        report = await retries.retry(Selection())

    assert (report.changed, report.left, report.destinations) == (1, 1, {free: 1})
    assert [f"`relay endpoint retry {held}`" in reason for reason in report.reasons] == [True]
    assert (await retries.retry(Selection())).destinations == {held: 1}
    assert await rows(connection, PLANNED) == []


async def test_failing_endpoint_page_shows_retry_now_only_to_admins(
    acme: TenantScope, database: str, connection: Connection
) -> None:
    name = await create_endpoint(acme)
    await job(connection, "acme")
    async with site(database, endpoints=POLICY) as found, found.browser() as admin, found.browser() as viewer:
        await log_in(admin, TOKENS["admin"], name="Ada")
        await log_in(viewer, TOKENS["viewer"])
        path = f"/admin/endpoints/{name}"
        assert "Retry now" not in (await admin.get(path)).text
        await connection.execute(PROBING)
        assert "Retry now" not in (await viewer.get(path)).text
        [link] = re.findall('href="([^"]*)">Retry now', (await admin.get(path)).text)
        form = {"form_token": form_token(await admin.get(link)), "destination": name}
        assert "1 job was retried" in (await admin.post("/admin/jobs/retry", data=form)).text
    assert await is_loadable(acme, name)


async def test_page_of_a_due_job_shows_retry_now_only_while_its_endpoint_waits_for_a_probe(
    acme: TenantScope, database: str, connection: Connection
) -> None:
    name = await create_endpoint(acme)
    await job(connection, "acme")
    [(job_id,)] = await rows(connection, "UPDATE outbox.job SET claims = 1 WHERE status = 'pending' RETURNING id")
    async with site(database, endpoints=POLICY) as found, found.browser() as admin:
        await log_in(admin, TOKENS["admin"], name="Ada")
        assert "Retry now" not in (await admin.get(f"/admin/jobs/{job_id}")).text
        await connection.execute(PROBING)
        [link] = re.findall('href="([^"]*)">Retry now', (await admin.get(f"/admin/jobs/{job_id}")).text)
        form = {"form_token": form_token(await admin.get(link)), "ids": str(job_id)}
        assert "1 job was retried" in (await admin.post("/admin/jobs/retry", data=form)).text
    assert await is_loadable(acme, name)
