"""The README's configuration, commands and INSERT, and the request that they cause."""

import asyncio
import contextlib
import os
import signal
import sys
from pathlib import Path

from standardwebhooks import Webhook

from relay.config import load
from relay.database.connection.pool import Database
from relay.model.claim import ClaimRange
from relay.model.destination import Destination
from relay.operator.destinations.registry import Destinations
from tests.support.databases import run
from tests.support.doc_examples.wire import deliver
from tests.support.engine.store import Store
from tests.support.markdown import ROOT, blocks, snippet
from tests.support.queries import Connection
from tests.support.receiver import Receiver

SECRET = "whsec_" + "QUJD" * 8


def _destination(tmp_path: Path) -> Destination:
    [configuration] = blocks("README.md", "yaml")
    file = tmp_path / "relay.yaml"
    file.write_text(configuration)
    environ = {"RELAY_DATABASE_DSN": "postgresql://relay:secret@db.example/app", "BILLING_SECRET": SECRET}
    [destination] = load(file, environ).resolved_destinations()
    return destination


def test_readme_configuration_loads(tmp_path: Path) -> None:
    destination = _destination(tmp_path)
    assert (destination.name, destination.url) == ("billing", "https://billing.example/hooks/outbox")


def test_relay_example_yaml_loads() -> None:
    environ = {"RELAY_DATABASE_DSN": "postgresql://localhost/app", "BILLING_WEBHOOK_SECRET": SECRET}
    assert load(ROOT / "examples/relay.yaml", environ).destinations.keys() == {"billing", "search"}


async def test_readme_insert_produces_the_request_shown_in_the_receiver_guide(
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
        claimed = await store.claim([ClaimRange("billing", 1, free=5, batch_size=5)])
    [job] = claimed.jobs
    arrived = await deliver(job, destination)

    head, _, body = request.removesuffix("\n").partition("\n\n")
    line, *rest = head.splitlines()
    shown = [(name, value) for name, _, value in (each.partition(": ") for each in rest)]
    assert arrived.line == line
    assert arrived.body == body.encode()
    assert [name for name, _ in arrived.headers] == [name for name, _ in shown]
    fresh = {"Host", "Idempotency-Key", "webhook-id", "webhook-timestamp", "webhook-signature", "Relay-Sequence"}
    assert dict(arrived.headers)["Relay-Sequence"] == str(job.id)
    assert [each for each in arrived.headers if each[0] not in fresh] == [
        each for each in shown if each[0] not in fresh
    ]
    assert dict(shown)["Host"] in destination.url
    assert dict(shown)["webhook-id"] == dict(shown)["Idempotency-Key"]
    assert arrived.lower["webhook-id"] == arrived.lower["idempotency-key"] == job.idempotency_key
    Webhook(SECRET).verify(arrived.body, dict(arrived.headers))


async def test_readme_quick_start_delivers_the_request_shown_in_the_readme(
    tmp_path: Path, new_database: str, receiver: Receiver
) -> None:
    [configuration], [insert], [request] = (blocks("README.md", language) for language in ("yaml", "sql", "http"))
    (tmp_path / "relay.yaml").write_text(configuration.replace("https://billing.example/", receiver.url("/")))
    # Skip `pip install`, which needs network access. tests/release/package covers it.
    install, *commands = snippet("README.md", "run").splitlines()
    assert install.endswith("pip install .")
    script = "\n".join(commands).replace("postgresql://owner@db.example/shop", f"'{new_database}'")
    shell = await asyncio.create_subprocess_exec(
        "bash", "-euc", script, cwd=tmp_path, start_new_session=True,
        env={"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"},
        stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.STDOUT,
    )  # fmt: skip
    try:
        await shell.stdout.readuntil(b"replica_started")
        await run(new_database, "CREATE TABLE orders (id bigint, status text)")
        await run(new_database, insert)
        await receiver.wait_for(1)
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(shell.pid, signal.SIGTERM)
        await shell.communicate()

    [arrival] = receiver.arrivals
    head, _, body = request.removesuffix("\n").partition("\n\n")
    line, *headers = head.splitlines()
    shown = dict(each.split(": ") for each in headers)
    assert (f"POST {arrival.path} HTTP/1.1", arrival.body.decode()) == (line, body)
    assert {name for name in shown if arrival.headers[name] != shown[name]} == {"Idempotency-Key", "webhook-signature"}
