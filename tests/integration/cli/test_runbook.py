"""The runbook and its five incidents: every command is typed, and prints what the page says."""

import asyncio
import re
import shlex
import subprocess

import pytest

from relay.local.postgres import Postgres, find_binaries
from relay.local.sandbox import Sandbox
from tests.integration.cli.conftest import DEAD, Connection, Insert, Relay, fail
from tests.support.pages import inline_code, table, text

PAGE = "docs/operate/runbook.md"
INCIDENTS = "docs/operate/incidents.md"
BACKOFF = {"attempts": "3", "claims": "3", "run_at": "now() + interval '5 h'"}
DIED = {**DEAD, "finished_at": "now()"}
REPLICA = """
INSERT INTO outbox.replica (name, version, started_at, seen_at, destinations, state)
VALUES ('r1', '0.1.0', now(), now(), '{billing}', jsonb_build_object('billing', jsonb_build_object(
        'breaker', 'open', 'until', extract(epoch FROM now()) + 30, 'error', jsonb_build_object(
            'at', extract(epoch FROM now()), 'class', 'tls', 'detail', %s::text, 'trace_id', NULL))))
    ON CONFLICT (name) DO UPDATE SET state = excluded.state
"""
TIMEOUT = "timed out after 15.0 s"
REPAIRED = r"[1-9] (retried|redriven|discarded)|every replica sends it a request"
ENDPOINTS = {"RELAY_ENDPOINTS_KEYS": '[{"env": "KEY"}]', "RELAY_ENDPOINTS_TOPICS": '{"order.paid": {}}'}
ENDPOINT = b"""
INSERT INTO outbox.endpoint_setting (enabled, max_per_tenant, insecure_http, generation) VALUES (true, 1, false, 0);
INSERT INTO outbox.topic (name, description, patterns, routed) VALUES ('order.paid', '', '{*}', true);
SELECT outbox.add_endpoint('acme', 'https://acme.example/hooks')
"""


@pytest.fixture
async def troubles(insert: Insert, connection: Connection) -> None:
    """Jobs 4711, which waits for a retry, and 4712, which blocks its entity; and one for each of the other symptoms."""
    await connection.execute("INSERT INTO outbox.destination (name, topics) VALUES ('billing', '{order.paid}')")
    await connection.execute("SELECT setval('outbox.job_id_seq', 4710)")
    await fail(connection, await insert(**BACKOFF), "503 Service Unavailable")
    await fail(connection, await insert(entity_key="order-42", payload='{"amount": -1}', **DIED), "400 Bad Request")
    await insert(entity_key="order-42", status="'blocked'")
    await insert(None, topic="invoice.sent")
    for job in (await insert(**BACKOFF), await insert(**DIED, holds_lane="false")):
        await fail(connection, job, "422 Unprocessable Entity")
    for error_class, detail in (("deadline", TIMEOUT), ("lease_expired", "the lease expired")):
        job = await insert(**BACKOFF)
        await fail(connection, job, detail)
        await connection.execute("UPDATE outbox.attempt SET error_class = %s WHERE job_id = %s", (error_class, job))


async def printed(relay: Relay, command: str, **variables: str) -> str:
    """Types a command of the page; returns what it prints."""
    program, *arguments = shlex.split(command)
    assert program == "relay"
    result = await relay(*arguments, **variables)
    return result.out + result.err


@pytest.mark.usefixtures("troubles", "_beats")
async def test_every_symptom_has_a_command_that_shows_it(relay: Relay, connection: Connection) -> None:
    await connection.execute(REPLICA, ["certificate has expired"])
    await connection.execute(ENDPOINT)
    await relay("pause", "search", "--by", "ada")
    for verb in ("pause", "resume"):
        await relay(verb, "billing", "--by", "ada")
    for symptom, command, seen, _ in table(PAGE, "symptom"):
        [typed] = inline_code(command)
        # Only `relay check` reads the signing secret.
        out = await printed(relay, typed, SIGNING="", **ENDPOINTS)
        assert [code for code in inline_code(seen) if code not in out] == [], (symptom, out)


def incidents() -> list[tuple[str, list[str], list[str]]]:
    """Returns the title of each incident, and its commands up to the cause and for the repair."""
    found = []
    for section in text(INCIDENTS).split("\n## ")[1:]:
        cause, repair = re.findall(r"```sh\n(.*?)```", section, re.DOTALL)
        found.append((section.partition("\n")[0], cause.splitlines(), repair.splitlines()))
    return found


def test_no_incident_takes_more_than_three_and_two_commands() -> None:
    assert len(incidents()) == 5
    assert [title for title, cause, repair in incidents() if len(cause) > 3 or len(repair) > 2] == []


@pytest.mark.usefixtures("troubles", "_beats")
async def test_the_commands_for_four_incidents_print_what_is_said(relay: Relay, connection: Connection) -> None:
    for title, cause, repair in incidents()[:4]:
        detail = TIMEOUT if "hangs" in title else "certificate has expired"
        await connection.execute(REPLICA, [detail])
        await connection.execute("UPDATE outbox.job SET run_at = now() + interval '5 h' WHERE status = 'pending'")
        for line in cause:
            command, expected = line.split("# ")
            assert expected in (out := await printed(relay, command)), (title, command, out)
        for command in repair:
            assert re.search(REPAIRED, out := await printed(relay, command)), (title, command, out)


async def test_a_standby_is_reported_and_promoted(relay: Relay) -> None:
    [(_, cause, repair)] = incidents()[4:]
    with Sandbox() as sandbox, Postgres(sandbox) as postgres:
        postgres.stop()
        (postgres.home / "standby.signal").touch()
        postgres.start()
        for line in (*cause, *repair):
            command, _, expected = line.partition("#")
            if command.startswith("psql"):
                program, *arguments = shlex.split(command.replace("$RELAY_DATABASE_DSN", postgres.dsn()))
                typed = [str(find_binaries() / program), *arguments]
                out = (await asyncio.to_thread(subprocess.check_output, typed)).decode()
            else:
                out = await printed(relay, command, RELAY_DATABASE_DSN=postgres.dsn())
            assert expected.strip() in out, (command, out)
