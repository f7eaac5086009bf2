"""A planned switchover in which the old primary keeps running, made read-only by default_transaction_read_only."""

import httpx
import pytest

from tests.support.databases import connected
from tests.support.endpoints.installation import enable
from tests.support.installation import Installation
from tests.support.ports import free_port
from tests.support.queries import rows, until
from tests.support.standby import replication_pair
from tests.support.waiting import eventually

pytestmark = pytest.mark.slow

INSERT = "INSERT INTO outbox.job (destination, topic, payload) VALUES ('shop', 'order.paid', '{}')"
SESSIONS = "FROM pg_stat_activity WHERE application_name LIKE 'relay one-%%'"
LISTENS = f"SELECT EXISTS (SELECT {SESSIONS} AND query = 'LISTEN outbox')"
TOKEN = "endpoints-token-0123456789"


@pytest.fixture
async def cluster(sandbox, tmp_path):
    """An installation whose DSN lists both servers, plus connections to the primary and to the standby."""
    with replication_pair(synchronous=True) as servers:
        async with (
            Installation(sandbox, tmp_path, servers.dsn("postgres")) as installation,
            connected(servers.primary.dsn()) as old,
            connected(servers.standby.dsn()) as new,
        ):
            installation.heartbeat_s = 0.2
            installation.configure({})
            await installation.succeed("migrate")
            yield installation, old, new


async def fence(old):
    await old.execute("SET default_transaction_read_only = off")
    await old.execute("ALTER SYSTEM SET default_transaction_read_only = on")
    await old.execute("ALTER SYSTEM RESET synchronous_standby_names")
    await old.execute("SELECT pg_reload_conf()")


async def test_replica_stays_on_a_read_only_primary_until_the_standby_is_promoted(cluster, receiver):
    installation, old, new = cluster
    installation.configure({"shop": {"url": receiver.url("/")}})
    replica = await installation.start()
    await until(old, LISTENS)

    await fence(old)
    await replica.event("database_read_only")
    await old.execute(INSERT)
    await until(new, "SELECT count(*) = 1 FROM outbox.job WHERE status = 'done'")
    assert replica.logged("database_writable") == []

    await new.execute("SELECT pg_promote()")
    await new.execute(INSERT)
    await until(new, "SELECT count(*) = 2 FROM outbox.job WHERE status = 'done'")
    await until(new, LISTENS)
    await until(old, f"SELECT count(*) = 0 {SESSIONS}")
    assert len(receiver.arrivals) == 2
    logged = [len(replica.logged(name)) for name in ("database_read_only", "database_writable", "listen_away")]
    assert logged == [1, 1, 0]
    assert await replica.stop() == 0


@pytest.mark.long
async def test_api_and_portal_switch_to_the_new_primary(cluster):
    installation, old, new = cluster
    api, embedded, alone = free_port(), free_port(), free_port()
    origin = f"http://127.0.0.1:{embedded}"
    installation.environment["TOKEN"] = TOKEN
    web = {"port": api, "endpoints_token": {"env": "TOKEN"}}
    await enable(installation, web=web, portal={"url": f"{origin}/hooks", "port": embedded})
    portal = await installation.spawn("portal", ["portal", "--port", str(alone)])
    replica = await installation.start()
    await portal.event("portal_started")

    async with httpx.AsyncClient(timeout=60, trust_env=False) as client:

        async def log_in():
            url = f"http://127.0.0.1:{api}/admin/api/v1/tenants/acme/portal/link"
            link = await client.post(url, json={}, headers={"Authorization": f"Bearer {TOKEN}"})
            address, _, token = link.json()["url"].partition("#")
            await client.get(address)
            home = (await client.post(address, data={"token": token}, headers={"Origin": origin})).json()["home"]

            async def is_accepted():
                return (await client.get(f"http://127.0.0.1:{alone}{home}")).is_success

            await eventually(is_accepted)

        await log_in()
        await fence(old)
        await new.execute("SELECT pg_promote()")
        await replica.event("database_writable")
        await log_in()

    assert [await rows(each, "SELECT count(*) FROM outbox.portal_session") for each in (old, new)] == [[(1,)], [(2,)]]
