"""`make browser`: the dashboard below a path of a real nginx, in each form that docs/operate/dashboard.md lists."""

import asyncio
import contextlib
import shutil
from urllib.parse import urlsplit

import pytest
from playwright.async_api import expect

from tests.integration.web.site import TOKENS, site
from tests.support.ports import free_port

_NGINX = """
daemon off;
master_process off;
pid nginx.pid;
events {{}}
http {{
    access_log off;
    client_body_temp_path body;
    proxy_temp_path proxy;
    fastcgi_temp_path fastcgi;
    uwsgi_temp_path uwsgi;
    scgi_temp_path scgi;
    {http}
    server {{
        listen 127.0.0.1:{port};
        location /relay/ {{ {location} }}
    }}
}}
"""
_HOST = "proxy_set_header Host $http_host;"


@contextlib.asynccontextmanager
async def nginx(folder, location, http=""):
    """Runs nginx with these directives for /relay/ and for its block `http`, and yields its origin."""
    port = free_port()
    (folder / "nginx.conf").write_text(_NGINX.format(port=port, location=location, http=http))
    process = await asyncio.create_subprocess_exec(
        shutil.which("nginx") or "/usr/sbin/nginx", "-p", str(folder), "-c", "nginx.conf", "-e", "stderr"
    )
    try:
        # nginx writes this file once it listens.
        while not (folder / "nginx.pid").exists():
            assert process.returncode is None
            await asyncio.sleep(0.01)
        yield f"http://127.0.0.1:{port}"
    finally:
        process.kill()
        await process.wait()


@pytest.mark.parametrize(
    ("base", "target", "host"),
    [("/relay", "", _HOST), ("/relay", "/admin/", _HOST), ("/relay/admin", "/", "")],
    ids=["passed on", "replaced", "stripped, with nginx's own Host"],
)
@pytest.mark.usefixtures("seeded")
async def test_an_operator_works_below_the_path(chromium, database, tmp_path, base, target, host):
    async with (
        site(database, base=base) as dashboard,
        nginx(tmp_path, f"proxy_pass {dashboard.origin}{target}; {host}") as origin,
        await chromium.new_context(base_url=origin) as context,
    ):
        page, responses = await context.new_page(), []
        page.on("response", lambda response: responses.append((response.url, response.status)))

        await page.goto(f"{base}/destinations/billing/?period=7d")
        await page.get_by_label("Token").fill(TOKENS["admin"])
        await page.get_by_role("button", name="Log in").click()
        await expect(page).to_have_url(f"{origin}{base}/destinations/billing?period=7d")
        assert [cookie["path"] for cookie in await context.cookies()] == [base]

        await page.get_by_role("link", name="Pause…").click()
        await page.get_by_label("Reason").fill("looking at it")
        await page.get_by_role("button", name="Pause billing").click()
        await expect(page.locator(".facts").first).to_contain_text("paused: looking at it")

        await page.get_by_role("link", name="Follow attempts").click()
        await expect(page.locator("#refreshed")).to_contain_text("updated", timeout=30_000)

        token = {"Authorization": f"Bearer {TOKENS['viewer']}"}
        [server] = (await (await context.request.get(f"{base}/api/openapi.json", headers=token)).json())["servers"]
        assert (await context.request.get(f"{server['url']}/v1/status", headers=token)).ok

        await page.goto(base)
        await page.get_by_role("button", name="Log out").click()
        await expect(page).to_have_url(f"{origin}{base}/login")

    assert f"{base}/static/app.css" in {urlsplit(url).path for url, _ in responses}
    assert [(url, status) for url, status in responses if status >= 400 or not url.startswith(origin + base)] == []
