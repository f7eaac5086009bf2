"""The dashboard and the API with a custom `web.admin_path`. The browser tests also cover it behind nginx."""

import re

import pytest

from tests.support.web.dashboard import TOKENS, form_token, log_in, site
from tests.support.web.routes import FORMS, PAGES

BASE = "/tools/relay"
# A reverse proxy either forwards the public path unchanged or rewrites it to /admin.
arrivals = pytest.mark.parametrize("arrives", [BASE, "/admin"])


@pytest.fixture
async def dashboard(database):
    async with site(database, base=BASE) as found:
        yield found


@pytest.fixture
async def admin(dashboard):
    """A logged-in browser that sends its session cookie to both the public path and /admin."""
    async with dashboard.browser() as browser:
        await log_in(browser, TOKENS["admin"], base=BASE)
        browser.headers["Cookie"] = f"relay_session={browser.cookies['relay_session']}"
        yield browser


@arrivals
@pytest.mark.usefixtures("seeded")
async def test_every_link_and_redirect_stays_under_admin_path(admin, arrives):
    data = {"form_token": form_token(await admin.get(f"{arrives}/")), "why": "test"}
    targets = set()
    for asked in (*PAGES, *FORMS):
        form = {**data, "ids": asked.ids, "destination": asked.destination} if asked in FORMS else None
        response = await admin.request(asked.method, asked.example.replace("/admin", arrives, 1), data=form)
        assert response.status_code in {200, 303, 409}, asked
        found = re.findall(r'(?:href|src|action)="([^"#?][^"]*)"', response.text)
        targets.update(found or [response.headers["location"]])
    assert {f"{BASE}/static/app.js", f"{BASE}/logout", f"{BASE}/destinations/billing"} <= targets
    assert [target for target in targets if not target.startswith(f"{BASE}/")] == []


@arrivals
async def test_redirects_include_admin_path_but_no_host(anonymous, arrives):
    for path, wanted in {
        "": "/",
        "?_=1": "/?_=1",
        "/dead/?error=503": "/dead?error=503",
        "/api/v1/status/": "/api/v1/status",
        "/dead?error=503": "/login?next=%2Ftools%2Frelay%2Fdead%3Ferror%3D503",
    }.items():
        assert (await anonymous.get(arrives + path)).headers["location"] == BASE + wanted


@pytest.mark.parametrize(
    ("wanted", "reached"),
    [(f"{BASE}/dead?error=503", f"{BASE}/dead?error=503"), ("/admin/dead", f"{BASE}/"), (f"{BASE}-2/", f"{BASE}/")],
)
async def test_login_redirects_only_to_pages_under_admin_path(anonymous, wanted, reached):
    assert (await log_in(anonymous, TOKENS["viewer"], wanted=wanted, base=BASE)).headers["location"] == reached


@arrivals
async def test_session_cookie_is_scoped_to_admin_path_at_login_and_logout(anonymous, admin, arrives):
    shown = await anonymous.get(f"{arrives}/login")
    left = await admin.post(f"{arrives}/logout", data={"form_token": form_token(await admin.get(f"{arrives}/"))})
    for response in (shown, left):
        assert f"Path={BASE}" in response.headers["set-cookie"].split("; ")


async def test_cookie_of_a_dashboard_at_a_parent_path_is_ignored(admin):
    response = await admin.get(f"{BASE}/", headers={"Cookie": f"a=b; {admin.headers['cookie']}; relay_session=theirs"})
    assert response.status_code == 200


@arrivals
async def test_api_under_admin_path_returns_json_errors_and_the_right_openapi_server_url(dashboard, arrives):
    async with dashboard.api_client(TOKENS["viewer"]) as program:
        assert (await program.get(f"{arrives}/api/openapi.json")).json()["servers"] == [{"url": f"{BASE}/api"}]
        assert (await program.get(f"{arrives}/api/v1/nothing")).json() == {"error": "Not Found"}


async def test_admin_path_may_start_with_the_default_path(database):
    async with site(database, base="/admin/relay") as found, found.browser() as browser:
        await log_in(browser, TOKENS["viewer"], base="/admin/relay")
        assert (await browser.get("/admin/relay/dead")).status_code == 200


async def test_form_with_a_mismatched_origin_needs_its_token_and_a_same_origin_sec_fetch_site(admin):
    ours = form_token(await admin.get(f"{BASE}/"))
    for fetch_site, token, status in (
        ("", ours, 403),
        ("cross-site", ours, 403),
        ("same-site", ours, 403),
        ("same-origin", "", 403),
        ("same-origin", ours, 303),
    ):
        headers = {"Origin": "https://tools.example", "Sec-Fetch-Site": fetch_site}
        assert (await admin.post(f"{BASE}/logout", data={"form_token": token}, headers=headers)).status_code == status
