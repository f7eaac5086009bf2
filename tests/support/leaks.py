"""Helpers that look for leaked secrets, in every common encoding and on the pages that a replica serves."""

import base64
import json
from collections.abc import Iterator
from urllib.parse import quote

import httpx

from tests.support.waiting import WAIT_TIMEOUT_S
from tests.support.web.dashboard import form_token, log_in


def secret_encodings(secret: str) -> Iterator[str]:
    """Yields the secret in plain, hex, URL-quoted, JSON-escaped and base64 form."""
    data = secret.encode()
    yield from (secret, data.hex(), quote(secret, safe=""), json.dumps(secret)[1:-1])
    yield from (base64.b64encode(data).decode().rstrip("="), base64.urlsafe_b64encode(data).decode().rstrip("="))


ADMIN_TOKEN = "token-of-an-admin-0123456789"
INSERT = """
INSERT INTO outbox.job (destination, topic, payload)
SELECT name, 't', '{}' FROM unnest(%s::text[]) name
"""
PAGES = ("/metrics", "/admin/", "/admin/dead", "/admin/operations", "/admin/destinations/echo")
API = ("status", "traffic", "dead", "operations")


async def read_pages(origin: str, jobs: list[int]) -> list[str]:
    """Returns the dashboard and API responses that an administrator sees."""
    outputs = []
    token = {"Authorization": f"Bearer {ADMIN_TOKEN}"}
    async with httpx.AsyncClient(base_url=origin, headers={"Origin": origin}, timeout=WAIT_TIMEOUT_S) as browser:
        outputs.append((await browser.post("/admin/login", data={"token": ADMIN_TOKEN})).text)
        assert (await log_in(browser, ADMIN_TOKEN)).status_code == 303
        assert form_token(await browser.get("/admin/"))
        for page in (*PAGES, *(f"/admin/jobs/{job}" for job in jobs)):
            response = await browser.get(page)
            assert response.status_code == 200, page
            outputs.append(response.text + str(response.headers))
        for path in (*API, *(f"jobs/{job}" for job in jobs)):
            response = await browser.get(f"/admin/api/v1/{path}", headers=token)
            assert response.status_code == 200, path
            outputs.append(response.text)
    return outputs
