"""Records the metrics that exist only if `sleep_after_s` is set."""

from pathlib import Path

from relay.local.sandbox import Sandbox
from tests.support.configuration import named_databases
from tests.support.installation import Installation
from tests.support.ports import free_port
from tests.support.postgres import Postgres
from tests.support.telemetry.scrape import ReplicaClient
from tests.support.waiting import WAIT_TIMEOUT_S

_ASLEEP = ("relay_databases", frozenset({("state", "asleep")}))


async def collect_sleep(sandbox: Sandbox, postgres: Postgres, folder: Path) -> set[str]:
    """Runs a replica with one named database until the database is asleep, and returns entries for its metrics."""
    dsn, web = postgres.create_database("surfaces_sleep"), ReplicaClient(free_port())
    (folder / "sleep").mkdir()
    installation = Installation(sandbox, folder / "sleep", dsn)
    installation.configure(
        {"shop": {"url": "http://127.0.0.1:1/"}},
        databases=named_databases({"north": dsn}),
        database={"sleep_after_s": 1},
        web={"port": web.port},
    )
    try:
        assert (await installation.command("migrate")).code == 0
        await installation.start()
        scrape = await web.wait_for_scrape(lambda each: each.series.get(_ASLEEP) == 1, WAIT_TIMEOUT_S)
    finally:
        await installation.close()
    kinds = dict(line.split()[2:] for line in scrape.text.splitlines() if line.startswith("# TYPE relay_database"))
    return {f"prometheus {name}: {kind}" for name, kind in kinds.items()} | {
        f"prometheus {name}: label {label}{'' if label == 'database' else f': {value}'}"
        for name, labels in scrape.series
        if name in kinds
        for label, value in labels
    }
