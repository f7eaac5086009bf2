"""Runs the documented examples of common tasks against one database and one replica with default settings."""

import asyncio
import base64
import json
import os
import re
import shlex
import subprocess
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psycopg
import pytest
from aiohttp import web
from standardwebhooks import Webhook

from relay.local.sandbox import Sandbox
from tests.support.command import run_relay
from tests.support.installation import SECRET, Installation, Replica
from tests.support.markdown import snippet
from tests.support.postgres import Postgres
from tests.support.queries import Connection, rows, until, value
from tests.support.receiver import Arrival, Receiver, accept, status
from tests.support.schema.captured import documented_capture
from tests.support.waiting import eventually

PRODUCE = "docs/produce/README.md"
RECEIVE = "docs/receive/README.md"
DEPLOY = "docs/deploy/small.md"
OPERATE = "docs/operate/README.md"
SIGNATURES = "docs/receive/signatures.md"

CONFIGURATION = """\
database:
  dsn: {dsn}
destinations:
  billing:
    url: {url}
    topics: [order.*, orders.*]
    {secrets}
"""
NEW_SECRET = "whsec_" + base64.b64encode(b"a new secret of thirty-two bytes").decode()
INSERT = """
INSERT INTO outbox.job (topic, destination, entity_key, payload, max_attempts)
VALUES ('order.paid', 'billing', %s, '{"order_id": 42, "total": "19.99"}', %s) RETURNING id
"""
POSTPONED = """
WITH later AS (UPDATE outbox.job SET run_at = now() + '1 h' WHERE id = %s AND status = 'pending' RETURNING id)
SELECT count(*) = 1 FROM later
"""
FINISHED = "SELECT count(*) = 0 FROM outbox.job WHERE status NOT IN ('done', 'discarded')"


@dataclass
class Shop:
    """A deployment with the destination `billing`. `folder` replaces /etc/relay."""

    installation: Installation
    folder: Path
    connection: Connection
    receiver: Receiver
    replica: Replica | None = None

    def example(self, page: str, marker: str) -> str:
        return snippet(page, marker).replace("/etc/relay", str(self.folder))

    async def type(self, commands: str, job: int = 0) -> str:
        """Runs commands in a pseudo-terminal, confirms their prompts, and returns their output.

        `job` replaces the example job id 4711.
        """
        printed = ""
        for line in commands.replace("4711", str(job)).replace(" && ", "\n").splitlines():
            program, *arguments = shlex.split(line)
            assert program == "relay"
            keyboard, terminal = os.openpty()
            try:
                os.write(keyboard, b"y\n")
                code, out, error = await run_relay(
                    arguments, self.installation.environment, self.folder, stdin=terminal
                )
            finally:
                os.close(keyboard)
                os.close(terminal)
            assert code == 0, (line, out, error)
            printed += out + error
        return printed

    async def produce(self, statements: str) -> None:
        """Runs an example as a user that has only the producer's role and its own table."""
        await self.connection.execute("SET ROLE outbox_producer")
        try:
            await self.connection.execute(statements.encode())
        finally:
            await self.connection.execute("RESET ROLE")

    async def insert(self, entity: str = "orders:42", max_attempts: int | None = None) -> int:
        return await value(self.connection, INSERT, entity, max_attempts)

    async def failed(self, job: int) -> None:
        """Waits until a failed attempt of the job is recorded."""
        await until(self.connection, "SELECT count(*) > 0 FROM outbox.attempt WHERE job_id = %s", job)

    async def delivered(self) -> list[Arrival]:
        """Waits until all jobs are done or discarded, and returns the requests that the receiver accepted."""
        await until(self.connection, FINISHED)
        return [each for each in self.receiver.completed if (each.status or 0) < 300]

    async def reloaded(self, change: str) -> None:
        """Runs a shell command, and waits until the replica has automatically reloaded its configuration."""
        assert self.replica is not None
        before = len(self.replica.logged("configuration_read"))
        environment = {"PATH": os.environ["PATH"], "NEW_SECRET": NEW_SECRET}
        await asyncio.to_thread(subprocess.run, ["sh", "-c", change], cwd=self.folder, env=environment, check=True)
        await eventually(lambda: len(self.replica.logged("configuration_read")) > before)


@pytest.fixture(scope="module")
async def deployed(
    sandbox: Sandbox, postgres: Postgres, tmp_path_factory: pytest.TempPathFactory
) -> AsyncIterator[Shop]:
    """A running deployment, installed into an empty database with the documented release commands."""
    folder, dsn = tmp_path_factory.mktemp("tasks"), postgres.create_database("tasks")
    installation = Installation(sandbox, folder, dsn)
    async with Receiver() as receiver, await psycopg.AsyncConnection.connect(dsn, autocommit=True) as connection:
        shop = Shop(installation, folder, connection, receiver)
        secrets = shop.example(SIGNATURES, "secret in a file").strip()
        (folder / "relay.yaml").write_text(
            CONFIGURATION.format(dsn=json.dumps(dsn), url=receiver.url(), secrets=secrets)
        )
        for name in ("billing", "search"):
            (folder / f"{name}.secret").write_text(SECRET)
        await shop.type(snippet(DEPLOY, "release"))
        await connection.execute("GRANT CREATE ON SCHEMA public TO outbox_producer")
        try:
            shop.replica = await installation.start()
            yield shop
        finally:
            await installation.close()


@pytest.fixture
async def shop(deployed: Shop) -> Shop:
    """The deployment, reset to no jobs, new orders 42 and 43, and a receiver that accepts every request."""
    await deployed.connection.execute("DELETE FROM outbox.job; DROP TABLE IF EXISTS orders, received, payment")
    await deployed.produce(snippet(PRODUCE, "table"))
    await deployed.produce("INSERT INTO orders VALUES (42, 'new'), (43, 'new')")
    deployed.receiver.responder = accept
    deployed.receiver.arrivals.clear()
    return deployed


async def test_rerunning_the_release_commands_changes_nothing(shop: Shop) -> None:
    before = await rows(shop.connection, "SELECT * FROM outbox.operation")
    assert "applied" not in await shop.type(snippet(DEPLOY, "release"))
    assert await rows(shop.connection, "SELECT * FROM outbox.operation") == before


async def test_event_arrives_with_its_entity_key_and_unchanged_payload(shop: Shop) -> None:
    await shop.produce(snippet(PRODUCE, "event"))
    [arrival] = await shop.delivered()
    assert (arrival.headers["Relay-Entity-Key"], arrival.body) == ("orders:42", b'{"order_id": 42, "total": "19.99"}')


async def test_event_with_an_explicit_destination_needs_no_subscription(shop: Shop) -> None:
    await shop.produce(snippet(PRODUCE, "destination"))
    assert [each.headers["Relay-Topic"] for each in await shop.delivered()] == ["invoice.requested"]


async def test_reminder_timer_blocks_no_event_and_can_be_unscheduled(shop: Shop) -> None:
    await shop.produce(snippet(PRODUCE, "later"))
    await shop.insert()
    assert len(await shop.delivered()) == 1
    assert await value(shop.connection, "SELECT run_at > now() + interval '2 days' FROM outbox.timer")

    await shop.produce(snippet(PRODUCE, "unschedule"))

    assert [each.headers["Relay-Topic"] for each in await shop.delivered()] == ["order.paid"] * 2
    assert await rows(shop.connection, "TABLE outbox.timer") == []


@pytest.mark.long
async def test_reminder_that_already_fired_arrives_before_the_payment_event(shop: Shop) -> None:
    await shop.produce(snippet(PRODUCE, "later").replace("3 days", "0 days"))
    await until(shop.connection, "SELECT count(*) = 0 FROM outbox.timer")

    await shop.produce(snippet(PRODUCE, "unschedule"))

    assert [each.headers["Relay-Topic"] for each in await shop.delivered()] == ["order.reminder", "order.paid"]


async def test_throttling_timer_keeps_its_run_at_and_takes_the_latest_payload(shop: Shop) -> None:
    example = snippet("docs/produce/timers.md", "throttle").replace("1 minute", "1 day")
    await shop.produce(example)
    run_at = await value(shop.connection, "SELECT run_at FROM outbox.timer")

    await shop.produce(example.replace("paid", "shipped"))

    left = await rows(shop.connection, "DELETE FROM outbox.timer RETURNING run_at, payload")
    assert left == [(run_at, {"status": "shipped"})]


async def test_expired_event_is_discarded_instead_of_sent(shop: Shop) -> None:
    example = snippet(PRODUCE, "expiry")
    await shop.produce(example + example.replace("now() +", "now() -"))
    assert len(await shop.delivered()) == 1
    ends = await rows(shop.connection, "SELECT status, discard_reason FROM outbox.job ORDER BY id")
    assert ends == [("done", None), ("discarded", "expired")]


async def test_bulk_insert_example_sends_one_event_per_row(shop: Shop) -> None:
    await shop.produce("UPDATE orders SET status = 'paid'")
    await shop.produce(snippet(PRODUCE, "many"))
    assert sorted(json.loads(each.body)["order_id"] for each in await shop.delivered()) == [42, 43]


async def test_bulk_import_priority_applies_only_to_the_imported_jobs(shop: Shop) -> None:
    await shop.connection.execute("CREATE ROLE tasks_importer LOGIN IN ROLE outbox_producer")
    dsn = shop.connection.info.dsn
    async with await psycopg.AsyncConnection.connect(dsn, user="tasks_importer", autocommit=True) as importer:
        await importer.execute(snippet(PRODUCE, "import").encode())
        await importer.execute(snippet(PRODUCE, "event").encode())
    await shop.connection.execute("DROP ROLE tasks_importer")

    assert len({each.key for each in await shop.delivered()}) == 1_001
    sent = await rows(shop.connection, "SELECT topic, priority, count(*) FROM outbox.job GROUP BY 1, 2 ORDER BY 1")
    assert sent == [("order.imported", 3, 1_000), ("order.paid", 1, 1)]


async def test_two_jobs_with_the_same_custom_idempotency_key_and_header_both_arrive(shop: Shop) -> None:
    await shop.produce(snippet(PRODUCE, "key") * 2)
    key = "refund-0b9f6c1e-5d0a-4c57-9a3e-7f2d8e41b6a9"
    assert [(each.key, each.headers["X-Shop"]) for each in await shop.delivered()] == [(key, "berlin")] * 2


async def test_captured_table_sends_update_and_delete_events(shop: Shop) -> None:
    await shop.produce(documented_capture(PRODUCE, "capture").as_string())
    await shop.produce("UPDATE orders SET status = 'paid' WHERE id = 42; DELETE FROM orders WHERE id = 42")
    assert [each.headers["Relay-Topic"] for each in await shop.delivered()] == ["orders.updated", "orders.deleted"]


async def test_example_receiver_verifies_signatures_and_processes_a_duplicate_once(shop: Shop) -> None:
    page: dict[str, Any] = {}
    exec(snippet(RECEIVE, "verify") + snippet(RECEIVE, "once"), page)  # noqa: S102 - the page is ours
    await shop.connection.execute(snippet(RECEIVE, "tables").encode())
    with psycopg.connect(shop.installation.dsn, autocommit=True) as own:

        async def respond(arrival: Arrival) -> web.StreamResponse:
            return web.Response(status=page["receive"](own, arrival.headers, arrival.body, SECRET))

        shop.receiver.responder = respond
        await shop.insert()
        [arrival] = await shop.delivered()
        assert page["receive"](own, arrival.headers, arrival.body, SECRET) == 204
        assert page["receive"](own, arrival.headers, arrival.body + b" ", SECRET) == 401
        await shop.connection.execute("DELETE FROM received")
        assert page["receive"](own, {**arrival.headers, "Relay-Test": "true"}, arrival.body, SECRET) == 204
    assert await rows(shop.connection, "SELECT order_id, total::text FROM payment") == [(42, "19.99")]


async def test_ping_request_is_signed(shop: Shop) -> None:
    await shop.type(snippet(RECEIVE, "ping"))
    arrival, _wrongly_signed = await shop.receiver.wait_for(2)
    assert arrival.headers["Relay-Topic"] == "relay.ping"
    Webhook(SECRET).verify(arrival.body, dict(arrival.headers))


async def test_documented_commands_find_a_job_by_its_entity_key(shop: Shop) -> None:
    job = await shop.insert()
    [arrival] = await shop.delivered()
    search, show = snippet(OPERATE, "find").splitlines()
    assert "order.paid" in await shop.type(search)
    assert arrival.key in await shop.type(show, job)


async def test_documented_retry_commands_override_a_one_hour_retry_after_header(shop: Shop) -> None:
    # Retry-After delays both the destination and the job for an hour, so both documented commands are needed.
    shop.receiver.responder = status(503, **{"Retry-After": "3600"})
    job = await shop.insert()
    await shop.failed(job)
    shop.receiver.responder = accept
    await shop.type(re.sub(" +#.*", "", snippet("docs/operate/jobs.md", "retry")))
    assert [each.sequence for each in await shop.delivered()] == [job]


async def test_job_rejected_with_422_is_not_dead_and_canceling_it_unblocks_its_entity(shop: Shop) -> None:
    shop.receiver.responder = status(422)
    bad, behind = await shop.insert(), await shop.insert()
    await shop.failed(bad)
    # Postpone the retry so that it cannot start during the commands, which skip running jobs.
    await until(shop.connection, POSTPONED, bad)
    assert await value(shop.connection, "SELECT count(*) FROM outbox.job WHERE status = 'dead'") == 0

    async def reject_one(arrival: Arrival) -> web.StreamResponse:
        return web.Response(status=422 if arrival.sequence == bad else 204)

    shop.receiver.responder = reject_one
    search, cancel = snippet(OPERATE, "cancel").splitlines()
    assert "orders:42" in await shop.type(search)
    await shop.type(cancel, bad)
    assert [each.sequence for each in await shop.delivered()] == [behind]


async def test_dead_letter_appears_in_status_and_is_redriven_before_the_jobs_it_blocks(shop: Shop) -> None:
    shop.receiver.responder = status(500)
    dead, behind = await shop.insert(max_attempts=1), await shop.insert()
    await shop.failed(dead)
    assert "dead_letters" in await shop.type(snippet(OPERATE, "status"))
    shop.receiver.responder = accept
    assert "orders:42" in await shop.type(snippet(OPERATE, "redrive"))
    assert [each.sequence for each in await shop.delivered()] == [dead, behind]


async def test_paused_destination_keeps_its_jobs_pending_until_resumed(shop: Shop) -> None:
    await shop.type(snippet(OPERATE, "pause"))
    job = await shop.insert()
    assert "their maintenance" in await shop.type("relay status")
    assert await rows(shop.connection, "SELECT status, attempts FROM outbox.job") == [("pending", 0)]
    await shop.type("relay resume billing")
    assert [each.sequence for each in await shop.delivered()] == [job]


async def test_replay_resends_jobs_in_order_with_the_same_idempotency_keys(shop: Shop) -> None:
    await shop.insert()
    await shop.insert()
    keys = [each.key for each in await shop.delivered()]
    await shop.type(re.sub(" +#.*", "", snippet("docs/operate/replay.md", "replay")))
    again = (await shop.receiver.wait_for(4))[2:]
    assert [(each.key, each.headers["Relay-Redrive"]) for each in again] == [(key, "true") for key in keys]
    await until(shop.connection, "SELECT bool_and(ended_at IS NOT NULL) FROM outbox.replay")


# The following two tests change the shared deployment permanently, so they must stay last.


async def test_rotated_secret_file_is_used_for_signing_without_a_restart(shop: Shop) -> None:
    await shop.reloaded(shop.example(SIGNATURES, "replace"))
    await shop.insert()
    [arrival] = await shop.delivered()
    assert Webhook(NEW_SECRET).verify(arrival.body, dict(arrival.headers))["order_id"] == 42


@pytest.mark.long
async def test_new_destination_receives_events_after_relay_sync(shop: Shop) -> None:
    added = shop.example(OPERATE, "new destination").replace("https://search.example", shop.receiver.url("/search"))
    await shop.reloaded(f"printf %s {shlex.quote(added)} >> relay.yaml")
    await shop.type("relay sync")
    await shop.produce(snippet(PRODUCE, "event"))
    assert sorted(each.path for each in await shop.delivered()) == ["/hook", "/search/hooks"]
