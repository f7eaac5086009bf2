"""A portal link is single-use, and opens a session that every process accepts until it expires or is revoked."""

import asyncio
import dataclasses

import pytest

from relay.endpoints.erasure import erase_tenant
from relay.errors import InvalidFieldError
from relay.operator.endpoints.portal_links import prune_sessions
from tests.support.endpoints.policy import KEY_BYTES, OTHER_KEY_BYTES
from tests.support.endpoints.rows import create_endpoint, with_policy
from tests.support.queries import rows
from tests.support.web.portal import BASE, KEYS, site, text

BACK = "https://app.example/settings?tab=webhooks"


async def expire(connection, ago="1 s"):
    await connection.execute("UPDATE outbox.portal_session SET expires_at = now() - %s::interval", (ago,))


async def test_link_opens_only_one_session_when_redeemed_concurrently(portal):
    token = await portal.link()
    responses = await asyncio.gather(*(portal.use(token) for _ in range(8)))
    assert sorted(each.json()["outcome"] for each in responses) == ["opened"] + ["used"] * 7
    assert sum("set-cookie" in each.headers for each in responses) == 1


async def test_link_preview_with_a_get_request_does_not_consume_the_link(portal):
    link = await portal.sessions.create_link("acme")
    address, _, token = link.url.partition("#")
    assert address == "https://app.example/webhooks/open"
    page = await portal.client.get(f"{BASE}/open")
    assert "data-at-once" not in page.text
    assert (await portal.use(token)).json()["outcome"] == "opened"


async def test_browser_that_blocks_cookies_does_not_consume_the_link(portal):
    token = await portal.link()
    assert (await portal.use(token, cookie="other=1")).json() == {"outcome": "blocked"}
    assert (await portal.use(token)).json()["outcome"] == "opened"


async def test_expired_link_responds_with_the_return_url_and_sets_no_cookie(portal, connection):
    token = await portal.link(return_url=BACK)
    await expire(connection)
    response = await portal.use(token)
    assert (response.json()["outcome"], response.json()["return_url"]) == ("used", BACK)
    assert "set-cookie" not in response.headers


async def test_link_s_and_session_s_set_separate_lifetimes(acme, connection):
    left = "SELECT round(extract(epoch FROM expires_at - now()) / 3600) FROM outbox.portal_session"
    async with site(acme, link_s="2h", session_s="9h") as portal:
        token = await portal.link()
        assert await rows(connection, left) == [(2,)]
        await portal.use(token)
        assert await rows(connection, left) == [(9,)]


async def test_link_tokens_and_session_tokens_are_not_interchangeable(portal, customer):
    token = await portal.link()
    home = (await portal.use(token)).json()["home"].removesuffix("/")
    assert (await dataclasses.replace(customer, home=home, token=token).get("/")).status_code == 403
    assert (await portal.use(customer.token)).json()["outcome"] == "used"


async def test_database_stores_no_plaintext_link_or_session_token(portal, customer, connection):
    token = await portal.link()
    stored = repr(await rows(connection, "SELECT s::text FROM outbox.portal_session s"))
    assert stored.count("acme") == 2
    assert [each for each in (token, customer.token) if each in stored or each.encode().hex() in stored] == []


async def test_another_process_accepts_the_session_after_a_new_encryption_key_is_added(acme, customer):
    async with site(with_policy(acme, keys=(OTHER_KEY_BYTES, KEY_BYTES))) as other:
        assert "first webhook" in await dataclasses.replace(customer, client=other.client).read("/")


async def test_sessions_of_two_tenants_use_separate_cookie_paths_and_stay_isolated(portal, globex, customer):
    await create_endpoint(globex, description="of globex")
    response = await portal.use(await portal.link("globex"))
    assert f"Path={response.json()['home']};" in response.headers["set-cookie"]
    other = await portal.enter("globex")
    assert "of globex" in await other.read("/")
    assert "of globex" not in await customer.read("/")
    assert (await dataclasses.replace(customer, token=other.token).get("/")).status_code == 403


async def test_expired_session_redirects_or_links_to_the_return_url(portal, connection):
    customer = await portal.enter(return_url=BACK)
    await expire(connection)
    window = await customer.get("/", Sec_Fetch_Dest="document")
    assert (window.status_code, window.headers["location"]) == (303, BACK)
    for response in (await customer.get("/", Sec_Fetch_Dest="iframe"), await customer.post("/endpoints/new")):
        assert response.status_code == 403
        assert f'href="{BACK}" target="_top"' in response.text


async def test_revoke_invalidates_the_links_and_sessions_of_only_one_tenant(acme, connection):
    async with site(acme, return_url=BACK) as portal:
        customer, other, token = await portal.enter(), await portal.enter("globex"), await portal.link()
        assert (await portal.sessions.revoke("acme", actor="Ada")).revoked == 2
        assert (await customer.get("/", Sec_Fetch_Dest="document")).headers["location"] == BACK
        assert (await portal.use(token)).json()["outcome"] == "used"
        assert (await other.get("/")).status_code == 200
    audit = "SELECT actor, detail ->> 'tenant' FROM outbox.operation WHERE verb = 'portal revoke'"
    assert await rows(connection, audit) == [("Ada", "acme")]


async def test_erasing_a_tenant_ends_its_sessions(acme, customer, connection):
    await erase_tenant(acme)
    assert "session has ended" in text(await customer.get("/"))
    assert await rows(connection, "SELECT FROM outbox.portal_session") == []


async def test_prune_sessions_deletes_rows_a_day_after_they_expire(acme, portal, connection):
    await connection.execute(
        "INSERT INTO outbox.portal_session (link_hash, tenant, read_only, actor, expires_at)"
        " SELECT int4send(n), 'acme', false, '', now() - interval '1 h' * CASE n WHEN 1 THEN 23 ELSE 25 END"
        "   FROM generate_series(1, 1500) n"
    )
    await portal.link()
    await prune_sessions(acme.database)
    assert await rows(connection, "SELECT count(*) FROM outbox.portal_session") == [(2,)]


async def test_correctly_signed_token_is_rejected_without_a_database_row(portal, customer):
    assert (await portal.use(KEYS.token())).json()["outcome"] == "used"
    assert (await dataclasses.replace(customer, token=KEYS.token()).get("/")).status_code == 403


async def test_create_link_error_identifies_the_invalid_argument(portal):
    invalid = {
        "return_url": [
            "javascript:alert(1)",
            "//app.example",
            "https://a@b.example",
            "https://a.example/\n",
            "https://[",
        ],
        "by": ["", "a\nb", "\ud800"],
        "label": ["x" * 81],
    }
    for name, values in invalid.items():
        for value in values:
            with pytest.raises(InvalidFieldError, match=f"^{name}: "):
                await portal.link(**{name: value})
    for tenant in ("", "é" * 128, "a\0", "\ud800"):
        with pytest.raises(InvalidFieldError, match=r"^tenant: "):
            await portal.link(tenant)
