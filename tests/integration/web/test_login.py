"""Login, sessions and logout."""

import httpx
import pytest

from relay.web.admin.access import MAX_AUTH_FAILURES
from tests.support.web.dashboard import TOKENS, ServedDashboard, form_token, log_in


async def test_login_returns_to_the_requested_page(anonymous: httpx.AsyncClient) -> None:
    asked = await anonymous.get("/admin/dead?error=503")
    assert (asked.status_code, asked.headers["location"]) == (303, "/admin/login?next=%2Fadmin%2Fdead%3Ferror%3D503")
    entered = await log_in(anonymous, TOKENS["viewer"], wanted="/admin/dead?error=503")
    assert (entered.status_code, entered.headers["location"]) == (303, "/admin/dead?error=503")
    assert (await anonymous.get("/admin/dead?error=503")).status_code == 200


async def test_login_with_a_wrong_token_is_rejected(anonymous: httpx.AsyncClient) -> None:
    response = await log_in(anonymous, "wrong")
    assert response.status_code == 403
    assert "not valid" in response.text
    assert (await anonymous.get("/admin/")).status_code == 303


@pytest.mark.parametrize("proto", [None, "https"])
async def test_session_cookie_has_restrictive_attributes(dashboard: ServedDashboard, proto: str | None) -> None:
    async with dashboard.browser() as browser:
        if proto:
            browser.headers["X-Forwarded-Proto"] = proto
        shown = await browser.get("/admin/login")
        # httpx does not send a secure cookie over plain HTTP.
        cookie = shown.headers["set-cookie"].split(";")[0]
        fields = {"form_token": form_token(shown), "token": TOKENS["admin"]}
        entered = await browser.post("/admin/login", data=fields, headers={"Cookie": cookie})
    assert entered.status_code == 303
    wanted = {"httponly", "samesite=strict", "path=/admin"} | ({"secure"} if proto else set())
    for response in (shown, entered):
        attributes = {part.strip().lower() for part in response.headers["set-cookie"].split(";")[1:]}
        assert attributes == wanted | {f"max-age={8 * 3600}"}


async def test_login_replaces_the_anonymous_session_cookie(anonymous: httpx.AsyncClient) -> None:
    await anonymous.get("/admin/login")
    before = anonymous.cookies["relay_session"]
    await log_in(anonymous, TOKENS["admin"])
    assert anonymous.cookies["relay_session"] != before
    anonymous.cookies.clear()
    assert (await anonymous.get("/admin/", headers={"Cookie": f"relay_session={before}"})).status_code == 303


async def test_ten_wrong_tokens_block_even_valid_tokens_from_that_ip_address(
    dashboard: ServedDashboard, viewer: httpx.AsyncClient
) -> None:
    async with dashboard.api_client("wrong") as stranger, dashboard.api_client(TOKENS["admin"]) as friend:
        responses = [(await stranger.get("/admin/api/v1/status")).status_code for _ in range(MAX_AUTH_FAILURES + 1)]
        assert responses == [401] * MAX_AUTH_FAILURES + [429]
        refused = await friend.get("/admin/api/v1/status")
        assert refused.status_code == 429
        assert 0 < int(refused.headers["retry-after"]) <= 61
    async with dashboard.browser() as browser:
        assert (await log_in(browser, TOKENS["admin"])).status_code == 429
    # Existing sessions stay valid.
    assert (await viewer.get("/admin/")).status_code == 200


async def test_x_forwarded_for_does_not_bypass_the_auth_rate_limit(dashboard: ServedDashboard) -> None:
    async with dashboard.api_client("wrong") as stranger:
        responses = [
            (await stranger.get("/admin/api/v1/status", headers={"X-Forwarded-For": f"192.0.2.{number}"})).status_code
            for number in range(MAX_AUTH_FAILURES + 1)
        ]
    assert responses == [401] * MAX_AUTH_FAILURES + [429]


async def test_form_with_too_many_fields_is_rejected(anonymous: httpx.AsyncClient) -> None:
    response = await anonymous.post("/admin/login", data={f"field{number}": "" for number in range(101)})
    assert response.status_code == 400
    assert "more than 100 fields" in response.text


@pytest.mark.parametrize(
    "wanted",
    [
        "https://evil.example/admin/", "//evil.example/admin/", "/\\evil.example", "/admin/\\evil",
        "javascript:alert(1)",
        "/other", "", "admin/", "/admin/\r\nSet-Cookie: a=b", "https:/admin/",
    ],
)  # fmt: skip
async def test_login_never_redirects_to_another_site(anonymous: httpx.AsyncClient, wanted: str) -> None:
    entered = await log_in(anonymous, TOKENS["viewer"], wanted=wanted)
    assert (entered.status_code, entered.headers["location"]) == (303, "/admin/")


async def test_login_page_skips_the_form_for_a_valid_session(viewer: httpx.AsyncClient) -> None:
    response = await viewer.get("/admin/login?next=/admin/dead")
    assert (response.status_code, response.headers["location"]) == (303, "/admin/dead")


async def test_cross_site_navigation_gets_a_reload_page_and_no_new_cookie(anonymous: httpx.AsyncClient) -> None:
    response = await anonymous.get("/admin/jobs/1", headers={"Sec-Fetch-Site": "cross-site"})
    assert response.status_code == 200
    assert 'http-equiv="refresh" content="0"' in response.text
    assert "set-cookie" not in response.headers


async def test_logging_out_ends_the_session(admin: httpx.AsyncClient) -> None:
    token = form_token(await admin.get("/admin/"))
    left = await admin.post("/admin/logout", data={"form_token": token})
    assert (left.status_code, left.headers["location"]) == (303, "/admin/login")
    assert (await admin.get("/admin/")).status_code == 303


async def test_login_name_is_sanitized_and_truncated_to_80_characters(anonymous: httpx.AsyncClient) -> None:
    await log_in(anonymous, TOKENS["viewer"], name="  Ada\r\n\x07<b>Lovelace</b>  " + "x" * 100)
    page = (await anonymous.get("/admin/")).text
    assert f"&lt;/b&gt; {'x' * (80 - len('Ada <b>Lovelace</b> '))} (viewer token)</span>" in page
