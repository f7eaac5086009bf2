"""No form is repeated by a reload, or loses its input. The tests iterate over the route tables."""

import re
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import httpx
import pytest
from psycopg.conninfo import conninfo_to_dict, make_conninfo
from starlette.routing import BaseRoute

import relay.web
from relay.database.connection.pool import Database
from relay.endpoints.scope import TenantScope
from relay.multidb.directory import Directory
from relay.web.admin.access import ProxyAuth
from relay.web.admin.app import mount
from relay.web.admin.guard import COOKIE
from relay.web.admin.multidb.services import DatabaseServices
from relay.web.ui.rejected_form import REJECTION_STATUSES
from relay.web.ui.submission import FIELD_LABELS, FORM_ID, FORM_TOKEN, MAX_REMEMBERED, new_form_id
from tests.integration.web.audit import count_audit_entries
from tests.support.endpoints.policy import POLICY
from tests.support.proxies.dropping import DroppingProxy
from tests.support.queries import Connection, one
from tests.support.web import portal
from tests.support.web.dashboard import TOKENS, ServedDashboard, form_token, load_directory, log_in, multidb_site, site
from tests.support.web.forms import form_fields
from tests.support.web.portal import text
from tests.support.web.routes import all_routes

# These forms change only the browser's session.
SESSION_FORMS = {"/admin/login", "/admin/login/unsaved", "/admin/logout"}
PARTS = {"database": "north", "name": "billing", "id": "1", "endpoint": "ep." + "0" * 20, "event": "none"}
TYPED = '<Ada’s> "reason" & more'
NOT_SAVED, REPEATED = "Nothing was saved, changed or sent.", "already submitted this form, so it was not repeated"
UNKNOWN = "may have been carried out"
PAUSE = "/admin/destinations/billing/pause"


def form_paths(routes: list[BaseRoute]) -> list[str]:
    paths = {path for method, path in all_routes(routes) if method == "POST" and "/api/" not in path}
    return sorted(path.format_map(PARTS) for path in paths - SESSION_FORMS)


def dashboard_routes(directory: Directory, *, multidb: bool) -> list[BaseRoute]:
    unused: Any = None
    limits = {"list_timeout_s": 1, "change_timeout_s": 1}
    services = DatabaseServices(directory, unused, unused, replica="", has_endpoints=True, multidb=multidb, **limits)
    return [mount(services, TOKENS, ProxyAuth())]


async def filled_in(browser: httpx.AsyncClient) -> dict[str, str]:
    page = await browser.get("/admin/result")
    return {FORM_TOKEN: form_token(page), FORM_ID: new_form_id(), "why": TYPED}


async def assert_reload_is_harmless(browser: httpx.AsyncClient, path: str) -> None:
    """After a 303, a browser reloads the redirect's target. Otherwise it posts the form again."""
    fields = await filled_in(browser)
    first = await browser.post(path, data=fields)
    assert REPEATED not in first.text, path
    if first.status_code != 303:
        second = await browser.post(path, data=fields)
        assert REPEATED in second.text or second.status_code == first.status_code in REJECTION_STATUSES, path


def cookies_after(customer: portal.Customer, response: httpx.Response) -> str:
    return f"{portal.COOKIE}={customer.token}; {response.headers.get('set-cookie', '').partition(';')[0]}".rstrip()


@pytest.fixture(scope="module")
async def proxy(migrated: str) -> AsyncIterator[DroppingProxy]:
    async with DroppingProxy(int(str(conninfo_to_dict(migrated)["port"]))) as found:
        yield found


@pytest.fixture(scope="module")
async def shared(migrated: str, proxy: DroppingProxy) -> AsyncIterator[ServedDashboard]:
    """One dashboard for the whole module, because each new instance recompiles the templates."""
    async with site(make_conninfo(migrated, port=proxy.port), endpoints=POLICY) as found:
        yield found


@pytest.fixture
def dashboard(shared: ServedDashboard, database: str) -> ServedDashboard:
    assert database
    return shared


@pytest.fixture
async def paths(database: str) -> list[str]:
    found = form_paths(dashboard_routes(await load_directory({"north": database}), multidb=False))
    assert {PAUSE, "/admin/dead/redrive"} <= set(found)
    return found


@dataclass
class PortalForms:
    customer: portal.Customer
    paths: list[str]


@pytest.fixture(scope="module")
async def served_portal(migrated: str, proxy: DroppingProxy) -> AsyncIterator[portal.ServedPortal]:
    async with (
        Database(make_conninfo(migrated, port=proxy.port), name="test") as pool,
        portal.site(TenantScope(pool, POLICY, "acme", "Ada")) as found,
    ):
        yield found


@pytest.fixture
async def forms(served_portal: portal.ServedPortal, database: str) -> PortalForms:
    assert database
    found = [page.path.format_map(PARTS) for page in served_portal.portal.pages if page.method == "POST"]
    assert "/endpoints/new" in found
    return PortalForms(await served_portal.enter(), found)


def test_every_post_form_has_an_id_and_labels_for_its_text_fields() -> None:
    for file in Path(relay.web.__file__).parent.rglob("*.html"):
        source = file.read_text()
        forms = re.findall(r'<form [^>]*method="post".*?</form>|call parts\.form\(.*?endcall %}\n', source, re.DOTALL)
        for form in (each for each in forms if not re.search(r'action="[^"]*/log(in|out)"', each)):
            assert re.search(r"form_token_field\(|form_keys\(|retry_fields\(|call parts\.form\(", form), file.name
            inputs = re.findall(r'<(?:input|textarea) (?![^>]*type="(?:hidden|checkbox|radio))[^>]*name="(\w+)"', form)
            assert {*inputs, *re.findall(r'ui\.field\("(\w+)"', form)} <= FIELD_LABELS.keys(), file.name


async def test_no_dashboard_form_is_repeated(admin: httpx.AsyncClient, paths: list[str]) -> None:
    for path in paths:
        await assert_reload_is_harmless(admin, path)


async def test_no_form_for_all_databases_is_repeated(database: str) -> None:
    found = form_paths(dashboard_routes(await load_directory({"north": database}), multidb=True))
    async with multidb_site({"north": database}) as dashboard, dashboard.browser() as admin:
        await log_in(admin, TOKENS["admin"])
        for path in [path for path in found if path.startswith("/admin/all/")] + ["/admin/databases/north/route"]:
            await assert_reload_is_harmless(admin, path)


async def test_no_portal_form_is_repeated(forms: PortalForms) -> None:
    for path in forms.paths:
        fields = {FORM_ID: new_form_id()}
        first = await forms.customer.post(path, fields)
        if first.status_code == 303:
            continue
        assert REPEATED not in first.text, path
        second = await forms.customer.post(path, fields, Cookie=cookies_after(forms.customer, first))
        assert REPEATED in second.text or second.status_code == first.status_code in REJECTION_STATUSES, path


@pytest.mark.usefixtures("seeded")
async def test_reload_on_another_replica_does_not_send_a_job_again(
    admin: httpx.AsyncClient, connection: Connection, database: str
) -> None:
    job_id, *_ = await one(connection, "SELECT min(id) FROM outbox.job WHERE status = 'done'")
    url = f"/admin/dead/redrive?id={job_id}&delivered=1&force=1"
    fields = form_fields(await admin.get(url))
    assert "1 job was redriven" in (await admin.post(url, data=fields)).text
    deliver = "UPDATE outbox.job SET status = 'done', holds_lane = false, finished_at = now() WHERE id = %s"
    await connection.execute(deliver, (job_id,))
    async with site(database) as other, other.browser() as browser:
        browser.cookies = admin.cookies
        reloaded = await browser.post(url, data=fields)
        assert await one(connection, "SELECT status FROM outbox.job WHERE id = %s", job_id) == ("done",)
        assert "1 job was redriven" in (await browser.post(url, data=form_fields(reloaded))).text


async def test_form_that_is_too_old_to_be_remembered_is_not_repeated(admin: httpx.AsyncClient) -> None:
    first = await filled_in(admin)
    for fields in (first, *({**first, FORM_ID: new_form_id()} for _ in range(MAX_REMEMBERED))):
        assert (await admin.post("/admin/route", data=fields)).status_code == 200
    assert "you may have submitted this form before" in (await admin.post("/admin/route", data=first)).text


async def test_corrected_form_is_a_new_submission(admin: httpx.AsyncClient) -> None:
    fields = await filled_in(admin)
    assert (await admin.post(PAUSE, data={**fields, "for": "soon"})).status_code == 400
    assert (await admin.post(PAUSE, data={**fields, "for": "2h"})).status_code == 303


@pytest.mark.usefixtures("seeded")
async def test_reload_shows_a_rejected_dashboard_form_again(admin: httpx.AsyncClient) -> None:
    fields = {**await filled_in(admin), "for": "soon"}
    await admin.post(PAUSE, data=fields)
    assert "is not a duration" in (await admin.post(PAUSE, data=fields)).text


async def test_reload_shows_a_rejected_portal_form_again(forms: PortalForms) -> None:
    fields = {FORM_ID: new_form_id(), "url": "ftp://example.test", "topics": "*"}
    first = await forms.customer.post("/endpoints/new", fields)
    second = await forms.customer.post("/endpoints/new", fields, Cookie=cookies_after(forms.customer, first))
    assert "Correct the highlighted field" in second.text


async def test_reload_of_an_error_page_says_that_the_form_failed(admin: httpx.AsyncClient) -> None:
    fields = await filled_in(admin)
    await admin.post("/admin/jobs/1/cancel", data=fields)
    assert "That attempt ended with an error" in (await admin.post("/admin/jobs/1/cancel", data=fields)).text


async def test_reload_after_the_session_has_ended_does_not_claim_that_nothing_was_saved(
    admin: httpx.AsyncClient,
) -> None:
    fields = await filled_in(admin)
    await admin.post("/admin/route", data=fields)
    admin.cookies.delete(COOKIE)
    assert REPEATED in (await admin.post("/admin/route", data=fields)).text


async def test_every_dashboard_form_keeps_its_input_during_an_outage(
    admin: httpx.AsyncClient, paths: list[str], proxy: DroppingProxy
) -> None:
    for path in paths:
        fields, proxy.lose = await filled_in(admin), "commit"
        page = await admin.post(path, data=fields)
        assert (page.status_code, form_fields(page)) == (503, fields), path
        assert NOT_SAVED in text(page), path
        assert f"Reason{TYPED}" in text(page), path


async def test_form_for_all_databases_keeps_its_input_if_a_database_fails(database: str) -> None:
    dsns = {"north": database, "south": make_conninfo(database, dbname="gone")}
    async with multidb_site(dsns) as dashboard, dashboard.browser() as admin:
        await log_in(admin, TOKENS["admin"])
        page = await admin.post("/admin/all/destinations/billing/pause", data={**await filled_in(admin), "for": "2h"})
    assert (form_fields(page)["why"], form_fields(page)["for"]) == (TYPED, "2h")


async def test_every_portal_form_keeps_its_input_during_an_outage(forms: PortalForms, proxy: DroppingProxy) -> None:
    fields = {FORM_TOKEN: forms.customer.form_token, FORM_ID: new_form_id(), "description": TYPED}
    for path in forms.paths:
        proxy.lose = "commit"
        page = await forms.customer.post(path, fields)
        assert (page.status_code, form_fields(page)) == (503, fields), path
        assert NOT_SAVED in text(page), path
        assert f'action="{forms.customer.home}{path}"' in page.text, path


@pytest.mark.usefixtures("seeded")
async def test_outcome_is_never_misreported_whichever_reply_is_lost(
    admin: httpx.AsyncClient, proxy: DroppingProxy, connection: Connection
) -> None:
    reported = set()
    for spared in range(20):
        fields, proxy.lose, proxy.spared = await filled_in(admin), "reply", spared
        page = await admin.post(PAUSE, data=fields)
        assert form_fields(page)["why"] == TYPED
        reported.add((NOT_SAVED in page.text, UNKNOWN in page.text, await count_audit_entries(connection)))
        if await count_audit_entries(connection):
            break
    assert reported == {(True, False, 0), (False, True, 0), (False, True, 1)}


async def test_portal_reports_an_unknown_outcome(forms: PortalForms, proxy: DroppingProxy) -> None:
    proxy.lose, proxy.spared = "reply", 1
    page = await forms.customer.post(f"/endpoints/{PARTS['endpoint']}/settings", {"description": TYPED})
    assert (UNKNOWN in page.text, NOT_SAVED in page.text, form_fields(page)["description"]) == (True, False, TYPED)


async def test_every_dashboard_form_keeps_its_input_through_a_login(
    admin: httpx.AsyncClient, paths: list[str], connection: Connection
) -> None:
    for path in paths:
        fields = await filled_in(admin)
        admin.cookies.delete(COOKIE)
        login = await admin.post(path, data=fields, follow_redirects=True)
        assert NOT_SAVED in login.text, path
        page = await admin.post("/admin/login", data={**form_fields(login), "token": TOKENS["admin"]})
        assert form_fields(page) == {**fields, FORM_TOKEN: form_token(page)}, path
        assert f'action="{path}"' in page.text, path
    assert await count_audit_entries(connection) == 0


async def test_form_of_an_earlier_session_can_be_submitted_again(
    admin: httpx.AsyncClient, connection: Connection
) -> None:
    fields = await filled_in(admin)
    admin.cookies.clear()
    await log_in(admin, TOKENS["admin"])
    page = await admin.post(PAUSE, data=fields)
    assert NOT_SAVED in page.text
    await admin.post(PAUSE, data=form_fields(page))
    assert await one(connection, "SELECT paused_why FROM outbox.destination WHERE name = 'billing'") == (TYPED,)


async def test_every_portal_form_shows_its_input_after_the_session_has_ended(
    forms: PortalForms, connection: Connection
) -> None:
    await connection.execute("DELETE FROM outbox.portal_session")
    for path in forms.paths:
        shown = text(await forms.customer.post(path, {"description": TYPED, "topics": ["a.b", "c.d"]}))
        assert NOT_SAVED in shown, path
        assert f"Description{TYPED} Topicsa.b, c.d" in shown, path
