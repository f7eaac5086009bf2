"""The API of a running replica whose database list changes."""

import asyncio

from psycopg.conninfo import conninfo_to_dict

from tests.support.databases import connected
from tests.support.installation import Installation
from tests.support.ports import free_port
from tests.support.postgres import Postgres
from tests.support.queries import Connection, until
from tests.support.receiver import Receiver
from tests.support.waiting import WAIT_TIMEOUT_S, eventually
from tests.support.web.dashboard import TOKENS, ServedDashboard

API = "/admin/api/v1/databases"


async def test_database_removed_from_the_list_loses_its_routes_and_connections(
    installation: Installation, postgres: Postgres, template: str, connection: Connection, receiver: Receiver
) -> None:
    south, port = postgres.create_database("dashboard_listed", template=template), free_port()
    async with connected(postgres.dsn()) as control:
        await control.execute("CREATE TABLE dashboard_list (name text, dbname text)")
        await control.execute(
            "INSERT INTO dashboard_list VALUES ('north', %s), ('south', 'dashboard_listed')",
            (conninfo_to_dict(installation.dsn)["dbname"],),
        )
        installation.environment |= {"ADMIN": TOKENS["admin"], "LIST": postgres.dsn()}
        installation.configure(
            {"billing": {"url": receiver.url()}},
            web={"port": port, "admin_token": {"env": "ADMIN"}},
            databases={"listed": {"dsn": {"env": "LIST"}, "query": "TABLE dashboard_list", "every_s": 0.2}},
        )
        assert (await installation.command("sync")).code == 0
        replica = await installation.start()
        async with connected(south) as producer:
            await producer.execute("INSERT INTO outbox.job (destination, topic, payload) VALUES ('billing', 'a', '{}')")
            await until(producer, "SELECT status = 'done' FROM outbox.job")
            for each in (connection, producer):
                await until(each, "SELECT count(*) = 1 FROM outbox.replica")
        async with (
            ServedDashboard(f"http://127.0.0.1:{port}").api_client(TOKENS["admin"]) as program,
            asyncio.timeout(WAIT_TIMEOUT_S),
        ):

            async def are_both_ok() -> bool:
                return [each["state"] for each in (await program.get(API)).json()["databases"]] == ["ok", "ok"]

            await eventually(are_both_ok)
            assert [(await program.get(f"{API}/{name}/jobs/1")).status_code for name in ("north", "south")] == [
                404,
                200,
            ]
            await control.execute("DELETE FROM dashboard_list WHERE name = 'south'")
            await replica.event("database_left")
            assert (await program.get(f"{API}/south/jobs/1")).status_code == 404
        await until(control, "SELECT count(*) = 0 FROM pg_stat_activity WHERE datname = 'dashboard_listed'")
        await control.execute("DROP DATABASE dashboard_listed")
        await control.execute("DROP TABLE dashboard_list")
    assert await replica.stop() == 0
