"""Tests the example receivers in docs/receive with real deliveries, duplicates and forged requests."""

import asyncio
import contextlib
import json
import os
import time
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass, replace
from pathlib import Path

from psycopg.conninfo import conninfo_to_dict

from relay.http.sender import Sender
from relay.local.sandbox import Sandbox, log_tail
from relay.model.delivery import Job, Response
from relay.model.destination import Destination
from relay.rules.requests.headers import build_headers
from relay.rules.requests.signing import secret_bytes
from tests.support.databases import connected
from tests.support.environment import OPTIONS, new_sandbox
from tests.support.installation import SECRET, Installation
from tests.support.markdown import snippet
from tests.support.ports import free_port, wait_for_port
from tests.support.postgres import Postgres
from tests.support.queries import Connection, rows, until
from tests.support.repository import ROOT
from tests.support.waiting import eventually

INSERT = """
INSERT INTO outbox.job (topic, destination, entity_key, payload) VALUES ('order.paid', %s, 'order-1', %s)
"""
# More than the 128 requests that two replicas have in flight by default.
BACKLOG_JOBS = 200
BACKLOG = """
INSERT INTO outbox.job (topic, destination, payload)
SELECT 'order.paid', 'shop', json_build_object('order_id', id, 'total', '19.99') FROM generate_series(%s::int, %s) AS id
"""
# Slow down the handler so that requests queue up in the receiver.
SLOW_PAYMENTS = """
CREATE FUNCTION slowly() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(0.1); RETURN NEW; END';
CREATE TRIGGER slowly BEFORE INSERT ON payment FOR EACH ROW EXECUTE FUNCTION slowly()
"""
# Recovery is slow because the circuit breaker and the retries use their default delays.
RECOVERY_S = 150


@dataclass(frozen=True)
class Program:
    """The command that runs an example receiver in `folder`. `{port}` in the command is replaced with the port."""

    folder: Path
    command: tuple[str, ...]
    environment: Mapping[str, str]


def write_page_code(name: str, folder: Path, files: Mapping[str, str | None]) -> None:
    """Writes a docs page's code to files, and shortens its lock timeout to 300 ms.

    `files` maps each file name to the name of a code block, or to None for the page's only code block.
    """
    text = ROOT.joinpath(f"docs/receive/{name}.md").read_text()
    for file, block in files.items():
        code = snippet(f"docs/receive/{name}.md", block) if block else text.split("```")[1].partition("\n")[2]
        target = folder / file
        target.parent.mkdir(parents=True, exist_ok=True)
        assert block or text.count("```") == 2
        target.write_text(code.replace("'5s'", "'300ms'"))


@contextlib.asynccontextmanager
async def _running(programs: Mapping[str, Program], sandbox: Sandbox, dsn: str) -> AsyncIterator[dict[str, str]]:
    """Starts the receivers on the database `dsn`, and yields their URLs. Fails if a receiver exits early."""
    parts = {key: str(value) for key, value in conninfo_to_dict(dsn).items()}
    database = {
        "PGHOST": parts["host"],
        "PGPORT": parts["port"],
        "PGUSER": parts["user"],
        "PGDATABASE": parts["dbname"],
    }
    ports = {name: free_port() for name in programs}
    processes = {}
    for name, each in programs.items():
        environment = {"PATH": os.environ["PATH"], "HOME": str(each.folder), "WEBHOOK_SECRET": SECRET, **database}
        environment["PYTHONPATH"] = str(ROOT / "receivers/python")
        environment |= {"PORT": str(ports[name]), **each.environment}
        command = [word.replace("{port}", str(ports[name])) for word in each.command]
        argv = ["env", "--chdir", str(each.folder), *command]
        processes[name] = sandbox.start(argv, log=each.folder / "log", env=environment)
    try:
        await asyncio.gather(*map(wait_for_port, ports.values()))
        yield {name: f"http://127.0.0.1:{port}/hooks" for name, port in ports.items()}
    finally:
        ended = [name for name, process in processes.items() if process.poll() is not None]
        for process in processes.values():
            process.kill()
            process.wait()
            sandbox.untrack(process)
        assert not ended, [log_tail(programs[name].folder / "log") for name in ended]


async def check(
    programs: Mapping[str, Program], sandbox: Sandbox, installation: Installation, connection: Connection
) -> None:
    """Starts the receivers and a replica, and checks each receiver's responses and database writes."""
    await connection.execute("DROP TABLE IF EXISTS received, payment")
    await connection.execute(snippet("docs/receive/README.md", "tables").encode())
    async with _running(programs, sandbox, installation.dsn) as urls:
        installation.configure({name: {"url": url} for name, url in urls.items()})
        for number, name in enumerate(programs):
            await connection.execute(INSERT, [name, _payload(10 * number)])
        await installation.start()
        await until(connection, "SELECT count(*) = 0 FROM outbox.job WHERE status <> 'done' AND attempts < 2")
        assert await rows(connection, "SELECT detail, convert_from(response, 'UTF8') FROM outbox.attempt") == []
        async with Sender() as sender:
            for number, (name, url) in enumerate(urls.items()):
                await _statuses(
                    sender, Destination(name, url, secrets=(secret_bytes(SECRET),)), 10 * number + 1, connection
                )
        expected = [(10 * number + offset, "19.99") for number in range(len(programs)) for offset in range(3)]
        assert await rows(connection, "SELECT order_id, total::text FROM payment ORDER BY order_id") == expected


async def check_backlog_and_restart(program: Program, installation: Installation, connection: Connection) -> None:
    """Checks that a receiver handles a backlog from two default replicas, and survives a restart of its database."""
    with new_sandbox() as sandbox, Postgres(sandbox, options={**OPTIONS, "max_connections": "40"}, tcp=True) as server:
        dsn = server.create_database("shop")
        async with connected(dsn) as shop:
            await shop.execute(snippet("docs/receive/README.md", "tables").encode())
            await shop.execute(SLOW_PAYMENTS)
        async with _running({"shop": program}, sandbox, dsn) as urls:
            installation.base_settings = {}
            installation.configure({"shop": {"url": urls["shop"]}})
            await connection.execute(BACKLOG, [1, BACKLOG_JOBS])
            await installation.start_two()
            await until(connection, "SELECT count(*) = 0 FROM outbox.job WHERE status <> 'done' AND attempts < 2")
            errors = await rows(connection, "SELECT DISTINCT detail FROM outbox.attempt")
            assert errors == [], errors

            await connection.execute(BACKLOG, [BACKLOG_JOBS + 1, 2 * BACKLOG_JOBS])
            async with connected(dsn) as shop:
                await eventually(lambda: rows(shop, "SELECT FROM payment WHERE order_id > %s", BACKLOG_JOBS))
            await asyncio.to_thread(server.restart)
            delivered = "SELECT FROM outbox.job HAVING bool_and(status = 'done')"
            await eventually(lambda: rows(connection, delivered), within_s=RECOVERY_S, every_s=0.5)
            async with connected(dsn) as shop:
                assert await rows(shop, "SELECT count(*) FROM payment") == [(2 * BACKLOG_JOBS,)]


async def _statuses(sender: Sender, destination: Destination, order: int, connection: Connection) -> None:
    async def deliver(job: Job, *, age_s: int = 0, of: Destination = destination, test: bool = False) -> int:
        sent = build_headers(job, of, int(time.time()) - age_s) + [("Relay-Test", "true")] * test
        result = await sender.send(of, sent, job.body)
        assert isinstance(result, Response), result
        return result.status

    job = Job(
        id=order, destination=destination.name, topic="order.paid", entity_key=None, idempotency_key=f"key-{order}",
        content_type="application/json", body=_payload(order).encode(), headers={}, attempts=1, claims=1,
    )  # fmt: skip
    forger = replace(destination, secrets=(b"f" * 24,))
    assert [await deliver(job, of=forger), await deliver(job, age_s=600)] == [401, 401], destination
    assert [await deliver(job), await deliver(job)] == [204, 204], destination
    ping = replace(job, topic="relay.ping", idempotency_key=f"ping-{order}", body=b'{"type": "relay.ping"}')
    assert await deliver(ping) == 204, destination
    # Neither a test event nor a failed request records a payment or consumes its idempotency key.
    second = replace(job, idempotency_key=f"key-{order + 1}", body=_payload(order + 1).encode())
    sample = replace(second, body=_payload(order + 2).encode())
    assert [await deliver(sample, of=forger, test=True), await deliver(sample, test=True)] == [401, 204], destination
    assert await deliver(replace(second, body=b'{"order_id": 1, "total": null}')) == 500, destination
    async with connection.transaction():
        await connection.execute("INSERT INTO received (key) VALUES (%s)", [second.idempotency_key])
        assert await deliver(second) == 409, destination
        await connection.execute("DELETE FROM received WHERE key = %s", [second.idempotency_key])
    assert await deliver(second) == 204, destination


def _payload(order: int) -> str:
    # The unusual formatting does not survive reserialization, so a receiver must verify the raw body.
    return json.dumps({"order_id": order, "total": "19.99"}).replace(":", " :  ").replace("}", ', "name": "Grüße"}')
