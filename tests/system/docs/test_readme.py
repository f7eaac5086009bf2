"""The README's INSERT and its request, with the configuration and the commands of the page on installing."""

import asyncio
import os
import re
import sys
from pathlib import Path

import pytest
from standardwebhooks import Webhook

from relay.config import load
from relay.database.connection.pool import Database
from relay.model.claim import Range
from relay.model.destination import Destination
from relay.operator.destinations.registry import Destinations
from tests.support.engine.store import Store
from tests.support.manual.wire import deliver
from tests.support.pages import ROOT, blocks, text
from tests.support.table import Connection

INSTALLING = "docs/deploy/installing.md"
SECRET = "whsec_" + "QUJD" * 8


def _destination(tmp_path: Path) -> Destination:
    found = re.search(r"<<'YAML'\n(.*?)^YAML$", text(INSTALLING), re.DOTALL | re.MULTILINE)
    assert found is not None
    file = tmp_path / "relay.yaml"
    file.write_text(found[1])
    environ = {"RELAY_DATABASE_DSN": "postgresql://relay:secret@db.example/app", "BILLING_SECRET": SECRET}
    [destination] = load(file, environ).resolved_destinations()
    return destination


def test_the_configuration_for_installing_loads(tmp_path: Path) -> None:
    destination = _destination(tmp_path)
    assert (destination.name, destination.url) == ("billing", "https://billing.example/hooks/outbox")


def test_the_example_configuration_loads() -> None:
    environ = {"RELAY_DATABASE_DSN": "postgresql://localhost/app", "BILLING_WEBHOOK_SECRET": SECRET}
    assert load(ROOT / "relay.example.yaml", environ).destinations.keys() == {"billing", "search"}


async def test_the_insert_of_the_readme_causes_its_request(
    tmp_path: Path, database: str, connection: Connection
) -> None:
    destination = _destination(tmp_path)
    [insert], [request] = blocks("README.md", "sql"), blocks("docs/receive/README.md", "http")
    async with Database(database, name="readme") as pool:
        await Destinations(pool).sync([destination], generation=0, retire=[])
        await connection.execute("CREATE TEMP TABLE orders (id bigint, status text)")
        for statement in insert.split(";\n"):
            if statement.strip():
                await connection.execute(statement.encode())
        store = Store(pool, locked_by="readme-00000000", lease_s=60)
        claimed = await store.claim([Range("billing", 1, free=5, width=5)], payload_bytes=1 << 20)
    [job] = claimed.jobs
    arrived = await deliver(job, destination)

    head, _, body = request.removesuffix("\n").partition("\n\n")
    line, *rest = head.splitlines()
    shown = [(name, value) for name, _, value in (each.partition(": ") for each in rest)]
    assert arrived.line == line
    assert arrived.body == body.encode()
    assert [name for name, _ in arrived.headers] == [name for name, _ in shown]
    fresh = {"Host", "Idempotency-Key", "webhook-id", "webhook-timestamp", "webhook-signature"}
    assert [each for each in arrived.headers if each[0] not in fresh] == [
        each for each in shown if each[0] not in fresh
    ]
    assert dict(shown)["Host"] in destination.url
    assert dict(shown)["webhook-id"] == dict(shown)["Idempotency-Key"]
    assert arrived.lower["webhook-id"] == arrived.lower["idempotency-key"] == job.idempotency_key
    Webhook(SECRET).verify(arrived.body, dict(arrived.headers))


@pytest.mark.long
async def test_the_commands_for_installing_work_one_after_the_other(tmp_path: Path, new_database: str) -> None:
    [console] = blocks(INSTALLING, "console")
    # tests/release/package installs the wheel. The database is this test's own, and a replica runs until it is told.
    typed = re.sub(r"^\$ pip install .*\n", "", console, flags=re.MULTILINE).replace(
        "postgresql://relay:…@db.example/app", new_database
    )
    script = re.sub(r"^\$ ", "", typed, flags=re.MULTILINE).replace("$ relay", "relay")
    script = re.sub(
        r"^relay run\b.*$",
        "relay run 2> log & until grep -q replica_started log; do sleep 0.1; done",
        script,
        flags=re.M,
    )
    shell = await asyncio.create_subprocess_exec(
        "bash", "-euc", f"{script}\nkill $!; wait $!", cwd=tmp_path,
        env={"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"},
        stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.STDOUT,
    )  # fmt: skip
    printed, _ = await shell.communicate()
    assert shell.returncode == 0, printed.decode()
    assert "applied 0001_job" in printed.decode()
    assert "billing" in printed.decode()
