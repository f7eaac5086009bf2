"""Records the public interface with multiple databases: command output, request headers and log fields."""

from pathlib import Path

import httpx
import psycopg

from relay.local.sandbox import Sandbox
from tests.support.configuration import named_databases
from tests.support.databases import insert
from tests.support.installation import Installation
from tests.support.ports import free_port
from tests.support.postgres import Postgres
from tests.support.queries import until
from tests.support.receiver import Receiver
from tests.support.waiting import WAIT_TIMEOUT_S
from tools.public_api.commands import keys
from tools.public_api.outbox import WAKE_TOKEN

_BEFORE = ("migrate", "sync --json")
_AFTER = ("job list --json", "pause shop --why test", "status --json", "operations --json", "job show 1")
_VISIT = "INSERT INTO outbox.visit VALUES (true, now(), 'r1', '0', 300, '{shop}', false)"


async def collect_multidb(sandbox: Sandbox, postgres: Postgres, folder: Path) -> set[str]:
    """Returns baseline entries from a scenario with one working database and one database that does not exist."""
    dsns = {"north": postgres.create_database("surfaces_several"), "south": postgres.dsn("gone")}
    (folder / "databases").mkdir()
    installation = Installation(sandbox, folder / "databases", dsns["north"])
    installation.environment |= {"RELAY_WEB_WAKE_TOKEN": WAKE_TOKEN}
    port = free_port()
    async with Receiver() as receiver:
        shop = {"url": receiver.url(), "topics": ["order.*"]}
        installation.configure({"shop": shop}, databases=named_databases(dsns), web={"port": port})
        try:
            found = await _run(installation, _BEFORE)
            await insert(dsns["north"])
            replica = await installation.start()
            [arrival] = await receiver.wait_for(1)
            events = [await replica.event(name) for name in ("database_served", "database_unserved")]
            async with await psycopg.AsyncConnection.connect(dsns["north"], autocommit=True) as connection:
                await until(connection, "SELECT EXISTS (SELECT FROM outbox.traffic WHERE delivered > 0)")
            found |= await _wake(port)
            await replica.stop()
            found |= await _run(installation, _AFTER)
            async with await psycopg.AsyncConnection.connect(dsns["north"], autocommit=True) as connection:
                await connection.execute(_VISIT)
            found |= await _run(installation, ("status --json",))
        finally:
            await installation.close()
    found |= {f"log {each['event']}: field {field}" for each in events for field in each}
    return found | {f"header {name}" for name in arrival.headers}


async def _wake(port: int) -> set[str]:
    headers = {"Authorization": f"Bearer {WAKE_TOKEN}"}
    async with httpx.AsyncClient(
        base_url=f"http://127.0.0.1:{port}", headers=headers, timeout=WAIT_TIMEOUT_S, trust_env=False
    ) as client:
        paths = ("/wake/north", "/wake/unknown", "/wake")
        return {f"http POST {path} with databases: {(await client.post(path)).status_code}" for path in paths}


async def _run(installation: Installation, lines: tuple[str, ...]) -> set[str]:
    found = set()
    for line in lines:
        done = await installation.command(*line.split())
        found.add(f"exit relay {line}, with a database missed: {done.code}")
        if "--json" in line:
            found |= keys(f"{line}, with databases", done.output)
    return found
