"""Reproduces each runbook problem with a real replica, and runs the documented commands to diagnose and fix it."""

import asyncio
import datetime as dt
import shlex
import signal
import ssl
import subprocess

import pytest
import trustme

from relay.local.postgres import Postgres, find_binaries
from relay.local.sandbox import Sandbox
from tests.support.endpoints.installation import KEY, SECTION
from tests.support.markdown import inline_code, snippet, table
from tests.support.queries import until
from tests.support.receiver import Receiver, accept, status
from tests.system.docs.operator_session import create_session, reject_negative

PAGE = "docs/operate/runbook.md"


@pytest.fixture
async def it(installation, connection, receiver):
    return await create_session(installation, connection, receiver)


async def diagnose(it, name, codes=(0,)):
    """Runs the runbook's diagnostic commands, and asserts that each prints the text in its shell comment."""
    for line in snippet(PAGE, f"{name} cause").splitlines():
        assert line.partition("# ")[2] in await it.type(line, codes)


@pytest.fixture
async def _hanging(it):
    """Makes the receiver hang. The requests are released after the test, so that the receiver can shut down."""
    ended = asyncio.Event()

    async def respond(arrival):
        await ended.wait()
        return await accept(arrival)

    it.receiver.responder = respond
    yield
    ended.set()


def symptoms():
    """Returns each command in the runbook's symptom table, with the strings expected in its output."""
    return {inline_code(command)[0]: inline_code(seen) for _, command, seen, _ in table(PAGE, "symptom")}


async def shows(it, command, codes=(0,)):
    out = await it.type(command, codes)
    assert [code for code in symptoms()[command] if code not in out] == [], (command, out)


@pytest.mark.usefixtures("_hanging")
async def test_runbook_command_for_duplicates_shows_the_expired_lease_of_a_killed_replica(it):
    replica = await it.start({"deadline_s": 600}, replica={"lease_s": 900, "termination_grace_s": 900})
    await it.insert()
    await it.receiver.wait_arrived(1)
    replica.signal(signal.SIGKILL)
    await replica.ended()
    await it.type("relay pause billing")
    await it.connection.execute("UPDATE outbox.job SET locked_until = now() - interval '1 h'")
    it.configure()
    await it.installation.start("two")
    await until(it.connection, "SELECT count(*) > 0 FROM outbox.attempt WHERE error_class = 'lease_expired'")
    [command] = [each for each in symptoms() if "lease_expired" in each]
    await shows(it, command)


async def test_runbook_symptom_commands_print_their_documented_output(it):
    it.installation.environment["ENDPOINT_KEY"] = KEY
    endpoints = SECTION | {"deadline_s": 15}
    it.configure(endpoints=endpoints)
    await it.type("relay migrate")
    it.receiver.responder = status(503)
    await it.start(endpoints=endpoints)
    stuck, _ = await it.insert("order-42"), await it.insert("order-42")
    await it.insert(topic="invoice.sent")
    await it.connection.execute("SELECT outbox.add_endpoint('acme', %s)", [it.receiver.url()])
    await it.fail(stuck)
    await it.reach("pending", "blocked", "unrouted")
    # A replica reports its failures with its next heartbeat.
    await until(it.connection, "SELECT failing_since IS NOT NULL FROM outbox.destination WHERE name = 'billing'")
    for command in symptoms():
        if command != "relay check" and "lease_expired" not in command:
            await shows(it, command)
    it.installation.environment["SECRET"] = ""
    await shows(it, "relay check", (1,))


async def test_runbook_diagnoses_an_expired_certificate(it, tmp_path):
    authority, context = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority.cert_pem.write_to_path(tmp_path / "ca.pem")
    yesterday = dt.datetime.now(dt.UTC) - dt.timedelta(days=1)
    authority.issue_cert("127.0.0.1", not_after=yesterday).configure_cert(context)
    async with Receiver(tls=context) as receiver:
        await it.start({"url": f"https://127.0.0.1:{receiver.port}/", "tls": {"ca_file": str(tmp_path / "ca.pem")}})
        await it.fail(await it.insert())
        await diagnose(it, "certificate")
        authority.issue_cert("127.0.0.1").configure_cert(context)
        await it.type("relay job retry --destination billing --yes")  # faster than waiting for an early try
        await it.reach("done")


@pytest.mark.usefixtures("_hanging")
async def test_runbook_diagnoses_and_fixes_a_hanging_receiver(it):
    replica = await it.start({"deadline_s": 1})  # with the default, 4 attempts would take a minute
    await it.fail(await it.insert())
    await diagnose(it, "hang")
    it.configure()  # restore the default deadline, because the delivery may take longer than 1 s
    replica.signal(signal.SIGHUP)
    await replica.event("configuration_read")
    it.receiver.responder = accept
    await it.follow(PAGE, "hang repair")
    await it.reach("done")


async def test_runbook_unblocks_an_entity_by_canceling_a_job_that_keeps_getting_400(it):
    it.receiver.responder = reject_negative(400)
    await it.start()
    refused, _ = await it.insert("order-42", -1), await it.insert("order-42")
    await it.fail(refused)
    await it.reach("pending", "blocked")
    await diagnose(it, "entity")
    await it.follow(PAGE, "entity repair")
    await it.reach("discarded", "done")


async def test_runbook_diagnoses_and_fixes_a_receiver_that_rejects_every_job(it):
    it.receiver.responder = status(422)
    await it.start()
    await it.fail(await it.insert(), attempts=12)
    await it.fail(await it.insert())
    await it.reach("dead", "pending")
    await diagnose(it, "refusal")
    it.receiver.responder = accept
    await it.follow(PAGE, "refusal repair")
    await it.reach("done", "done")


async def test_runbook_diagnoses_and_promotes_a_read_only_standby(it):
    with Sandbox() as sandbox, Postgres(sandbox) as postgres:
        postgres.stop()
        (postgres.data_dir / "standby.signal").touch()
        postgres.start()
        it.configure(database={"dsn": postgres.dsn()})
        await diagnose(it, "standby", (1,))
        promote, check = snippet(PAGE, "standby repair").splitlines()
        program, *arguments = shlex.split(promote.replace("$RELAY_DATABASE_DSN", postgres.dsn()))
        await asyncio.to_thread(subprocess.check_output, [str(find_binaries() / program), *arguments])
        # The command still exits with 1, because the promoted server has no outbox schema.
        assert check.partition("# ")[2] in await it.type(check, (1,))
