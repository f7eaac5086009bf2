"""Payload visibility for viewers, and the audit log's actor behind a single sign-on proxy."""

import httpx
import pytest

from relay.web.admin.access import ProxyAuth
from tests.support.queries import Connection, one
from tests.support.web.dashboard import TOKENS, log_in, site
from tests.support.web.seed import Seeded

LOCAL = ProxyAuth("X-Forwarded-User", ("127.0.0.0/8", "::1/128"))
ACTOR = "SELECT actor FROM outbox.operation ORDER BY id DESC LIMIT 1"


async def test_viewer_cannot_see_or_search_payloads_if_viewer_payloads_is_off(database: str, seeded: Seeded) -> None:
    path, search = f"jobs/{seeded.loose[0]}", "jobs?since=9h&payload=$.a"
    async with site(database, viewer_payloads=False) as found:
        for role, shows in (("viewer", False), ("admin", True)):
            async with found.api_client(TOKENS[role]) as program, found.browser() as browser:  # type: ignore[index]
                await log_in(browser, TOKENS[role])  # type: ignore[index]
                view = (await program.get(f"/admin/api/v1/{path}")).json()["shown"]
                assert (view["content"] is not None) == shows
                assert any(each["response"] for each in view["job"]["failures"]) == shows
                page = (await browser.get(f"/admin/{path}")).text
                assert ("&lt;script&gt;" in page, "does not show payloads" in page) == (shows, not shows)
                for listed in ("/admin/dead", "/admin/jobs?status=dead"):
                    assert (await browser.get(listed)).text.count("upstream is down") == (6 if shows else 0)
                for client, address in ((program, "/admin/api/v1/"), (browser, "/admin/")):
                    assert (await client.get(address + search)).status_code == (200 if shows else 403)


async def change(program: httpx.AsyncClient, *headers: tuple[str, str]) -> int:
    """Pauses a destination as `eve`, which writes an audit log entry. Returns the status code."""
    sent = [*program.headers.items(), *headers]
    return (
        await program.post("/admin/api/v1/destinations/billing/pause", json={"by": "eve"}, headers=sent)
    ).status_code


async def test_user_header_from_a_trusted_proxy_sets_the_actor(
    database: str, seeded: Seeded, connection: Connection
) -> None:
    assert seeded
    user = ("X-Forwarded-User", "ada <script>x</script>")
    async with site(database, proxy_auth=LOCAL) as found:
        async with found.api_client(TOKENS["admin"]) as program:
            assert await change(program, user) == 200
            assert await one(connection, ACTOR) == ("ada <script>x</script> (admin token, named by the proxy)",)
            # A duplicate header means that the client sent its own value in addition to the proxy's.
            assert await change(program, ("x-forwarded-user", "root"), user) == 400
        async with found.browser() as browser:
            await log_in(browser, TOKENS["admin"], name="eve")
            page = (await browser.get("/admin/", headers=dict([user]))).text
            assert "ada &lt;script&gt;" in page
            assert "<script>x" not in page


@pytest.mark.parametrize("sign_on", [ProxyAuth(), ProxyAuth("X-Forwarded-User", ("10.0.0.0/8",))])
async def test_user_header_from_an_untrusted_address_is_ignored(
    database: str, seeded: Seeded, connection: Connection, sign_on: ProxyAuth
) -> None:
    assert seeded
    forged = [("X-Forwarded-User", "ada"), ("X-Forwarded-For", "10.0.0.1"), ("Forwarded", "for=10.0.0.1")]
    async with site(database, proxy_auth=sign_on) as found, found.api_client(TOKENS["admin"]) as program:
        assert await change(program, *forged) == 200
    assert await one(connection, ACTOR) == ("eve (admin token)",)


def test_ipv4_mapped_ipv6_address_matches_a_trusted_proxy_network() -> None:
    sign_on = ProxyAuth("X-User", ("10.0.0.0/8",))
    assert [sign_on.user(address, ["ada"]) for address in ("::ffff:10.1.2.3", "10.1.2.3", "::10.1.2.3", "")] == [
        "ada", "ada", None, None,
    ]  # fmt: skip
