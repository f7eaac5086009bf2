"""The first web request after a database restart succeeds, although the restart closed the pooled connections."""

import asyncio

import httpx
import psycopg
import pytest

from tests.support.configuration import database_settings
from tests.support.databases import run
from tests.support.endpoints.installation import enable
from tests.support.environment import POOLER
from tests.support.ports import free_port
from tests.support.waiting import eventually

TOKEN = "the-token-of-the-operator"


async def is_available(dsn):
    try:
        return await run(dsn, "SELECT true")
    except psycopg.OperationalError:
        return False


@pytest.mark.parametrize("name", ["", pytest.param("north", marks=pytest.mark.long)], ids=["single", "several"])
async def test_first_api_and_portal_requests_after_a_restart_succeed(installation, postgres, several, name):
    api, embedded, standalone = free_port(), free_port(), free_port()
    installation.environment["TOKEN"] = TOKEN
    installation.groups = database_settings(several(name, "south")) if name else {}
    origin = f"http://127.0.0.1:{embedded}"
    await enable(
        installation, web={"port": api, "admin_token": {"env": "TOKEN"}}, portal={"url": origin, "port": embedded}
    )
    await (await installation.spawn("portal", ["portal", "--port", str(standalone)])).event("portal_started")
    await installation.start()
    tenant = f"http://127.0.0.1:{api}/admin/api/v1{name and f'/databases/{name}'}/tenants/acme"

    async with httpx.AsyncClient(timeout=60, trust_env=False, headers={"Authorization": f"Bearer {TOKEN}"}) as client:
        address, _, token = (await client.post(f"{tenant}/portal/link", json={})).json()["url"].partition("#")
        await client.get(address)
        home = (await client.post(address, data={"token": token}, headers={"Origin": origin})).json()["home"]
        urls = [f"{tenant}/endpoints", *(f"http://127.0.0.1:{port}{home}" for port in (embedded, standalone))]
        assert [(await client.get(url)).status_code for url in urls] == [200] * 3
        await asyncio.to_thread(postgres.restart)
        if POOLER:  # after a failed login, PgBouncer rejects every client for server_login_retry seconds
            await eventually(lambda: is_available(installation.dsn))
        assert [(await client.get(url)).status_code for url in urls] == [200] * 3
