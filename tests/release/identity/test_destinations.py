"""Real replicas and commands with destinations that authenticate by cloud identity, against fake token servers."""

import asyncio
import json
import signal
import subprocess
from dataclasses import asdict

import httpx
import pytest
from aiohttp import web

from relay.local.postgres import find_binaries
from relay.model.destination import AwsIdentity, AzureIdentity, GoogleIdentity
from tests.support.config_loading import loaded
from tests.support.endpoints.installation import enable
from tests.support.endpoints.tenants import add
from tests.support.fake_clouds import POD_TOKEN, REGION
from tests.support.installation import Installation
from tests.support.leaks import ADMIN_TOKEN, read_pages, secret_encodings
from tests.support.markdown import snippet
from tests.support.ports import free_port
from tests.support.queries import rows, until
from tests.support.receiver import status
from tests.support.telemetry.collector import Collector
from tests.support.web.dashboard import log_in

__all__ = ["loaded"]  # a fixture

AUTH = {"aws": {"service": "lambda"}, "google": {}, "azure": {"scope": "api://orders/.default"}}
MISSING_CREDENTIAL_ERRORS = {"aws": "no AWS credentials", "google": "no Google ID token", "azure": "no Entra token"}
INSERT = """
INSERT INTO outbox.job (topic, destination, payload) SELECT 't', d, '{}'
  FROM unnest(%s::text[]) d, generate_series(1, %s)
"""
DONE = "SELECT count(*) = %s FROM outbox.job WHERE status = 'done'"


@pytest.fixture
def clouds(aws, google, azure):
    return {"aws": aws, "google": google, "azure": azure}


@pytest.fixture
async def installation(sandbox, tmp_path, database, clouds):
    assert clouds  # the fixtures must set their variables before Installation copies the environment
    installation = Installation(sandbox, tmp_path, database)
    yield installation
    await installation.close()


def one_of_each(receiver, suffix="", **settings):
    return {
        cloud + suffix: {"url": receiver.url(f"/{cloud}"), "auth": {cloud: keys}, **settings}
        for cloud, keys in AUTH.items()
    }


def token_of(arrival):
    return arrival.headers.get("X-Amz-Security-Token") or arrival.headers["Authorization"].removeprefix("Bearer ")


def test_documented_example_configures_an_identity_for_each_cloud(loaded):
    found = loaded(snippet("docs/receive/credentials.md", "identities")).resolved_destinations()
    assert [each.auth for each in found] == [
        AwsIdentity("lambda", "eu-west-1"),
        GoogleIdentity("https://search-123456.europe-west1.run.app"),
        AzureIdentity("api://44444444-4444-4444-4444-444444444444/.default"),
    ]


async def test_requests_with_the_same_identity_share_one_token_even_after_a_reload(
    installation, clouds, receiver, connection
):
    destinations = one_of_each(receiver) | one_of_each(receiver, "-2")
    destinations["aws-2"]["auth"] = {"aws": {"service": "execute-api"}}
    installation.configure(destinations)
    await connection.execute(INSERT, [list(destinations), 30])
    replica = await installation.start()
    await until(connection, DONE, 180)

    installation.configure(destinations | one_of_each(receiver, max_in_flight=3))
    replica.signal(signal.SIGHUP)
    await replica.event("configuration_read")
    await connection.execute(INSERT, [list(destinations), 1])
    await until(connection, DONE, 186)

    assert {cloud: len(each.calls) for cloud, each in clouds.items()} == dict.fromkeys(AUTH, 1)
    assert {(each.path, token_of(each)) for each in receiver.arrivals} == {
        (f"/{cloud}", each.issued[0]) for cloud, each in clouds.items()
    }
    assert clouds["google"].calls[0].fields["audience"] == receiver.url("")
    assert clouds["azure"].calls[0].fields["scope"] == "api://orders/.default"
    scopes = {each.headers["Authorization"].split("/", 2)[2].partition(",")[0] for each in receiver.arrivals
              if each.path == "/aws"}  # fmt: skip
    assert scopes == {f"{REGION}/{service}/aws4_request" for service in ("lambda", "execute-api")}


async def test_reload_adds_changes_and_removes_an_identity(installation, google, receiver, connection):
    installation.configure({"shop": {"url": receiver.url()}})
    replica = await installation.start()
    steps = [
        ({"auth": {"google": {"audience": "first"}}}, None),
        ({"auth": {"google": {"audience": "second"}}}, ["destinations.shop.auth.google.audience"]),
        ({}, None),
    ]
    for number, (settings, changed) in enumerate(steps, 1):
        installation.configure({"shop": {"url": receiver.url(), **settings}})
        replica.events.clear()
        replica.signal(signal.SIGHUP)
        read = await replica.event("configuration_read")
        assert changed in (None, read["changed"])
        await connection.execute(INSERT, [["shop"], 1])
        await receiver.wait_for(number)
    assert [each.fields["audience"] for each in google.calls] == ["first", "second"]
    sent = [each.headers.get("Authorization") for each in receiver.arrivals]
    assert sent == [*(f"Bearer {token}" for token in google.issued), None]


async def test_provider_failure_is_shown_to_the_operator_and_uses_no_attempt(
    installation, clouds, receiver, connection
):
    port = free_port()
    installation.environment["ADMIN"] = ADMIN_TOKEN
    destinations = one_of_each(receiver, retry={"max_attempts": 1}) | {"plain": {"url": receiver.url("/plain")}}
    installation.configure(destinations, web={"port": port, "admin_token": {"env": "ADMIN"}})
    assert (await installation.command("sync")).code == 0
    clouds["aws"].refusing = clouds["azure"].refusing = True
    clouds["google"].token_response = 404, ""
    await connection.execute(INSERT, [list(destinations), 5])
    await installation.start()
    await until(connection, DONE, 5)
    await until(connection, "SELECT count(*) = 3 FROM outbox.replica, jsonb_each(state) s WHERE s.value ? 'breaker'")

    shown = (await installation.command("status", "--details")).output
    async with httpx.AsyncClient(base_url=f"http://127.0.0.1:{port}") as browser:
        browser.headers["Origin"] = f"http://127.0.0.1:{port}"
        await log_in(browser, ADMIN_TOKEN)
        page = (await browser.get("/admin/")).text
    for cloud, job in await rows(connection, "SELECT destination, max(id) FROM outbox.job GROUP BY 1"):
        if cloud in MISSING_CREDENTIAL_ERRORS:
            for text in (shown, page, (await installation.command("job", "show", str(job))).output):
                assert f"{MISSING_CREDENTIAL_ERRORS[cloud]}: " in text
    assert {each.path for each in receiver.arrivals} == {"/plain"}
    assert await rows(connection, "SELECT DISTINCT error_class FROM outbox.attempt") == [("token",)]

    for cloud, each in clouds.items():
        each.reset()
        assert (await installation.command("resume", "--now", cloud)).code == 0
    await until(connection, DONE, 20)
    assert await rows(connection, "SELECT DISTINCT attempts FROM outbox.job") == [(1,)]


async def test_hanging_credential_source_delays_neither_other_destinations_nor_shutdown(
    installation, receiver, connection, tmp_path
):
    """botocore runs a `credential_process` without a timeout. The process in this test runs until the replica exits."""
    profile = tmp_path / "aws"
    profile.write_text("[default]\ncredential_process = sh -c 'while kill -0 $PPID; do sleep 0.2; done'\n")
    installation.environment["AWS_CONFIG_FILE"] = str(profile)
    del installation.environment["AWS_WEB_IDENTITY_TOKEN_FILE"]
    installation.configure(one_of_each(receiver) | {"named": {"url": f"http://localhost:{receiver.port}/named"}})
    await connection.execute(INSERT, [["aws"], 20])
    replica = await installation.start()
    await until(connection, "SELECT count(*) = 20 FROM outbox.job WHERE status = 'running'")

    await connection.execute(INSERT, [["google", "azure", "named"], 1])
    await until(connection, DONE, 3)

    assert await replica.stop() == 0
    # If the jobs had waited until their deadline, each would have a failed attempt.
    assert await rows(connection, "SELECT * FROM outbox.attempt") == []
    waiting = "SELECT DISTINCT status, attempts FROM outbox.job WHERE destination = 'aws'"
    assert await rows(connection, waiting) == [("pending", 0)]


async def test_cloud_credentials_never_appear_in_the_database_logs_traces_or_output(
    installation, clouds, receiver, connection
):
    async def repeat(arrival):
        own = [arrival.headers["Authorization"], token_of(arrival), token_of(arrival).rpartition(".")[2]]
        return web.Response(
            status=401, text="\n".join(form for text in own for form in list(secret_encodings(text))[::4])
        )

    receiver.responder, port = repeat, free_port()
    async with Collector() as collector:
        installation.environment |= {
            "RELAY_LOG_LEVEL": "debug",
            "ADMIN": ADMIN_TOKEN,
            "OTEL_EXPORTER_OTLP_ENDPOINT": collector.endpoint,
            "OTEL_METRICS_EXPORTER": "none",
        }
        destinations = one_of_each(receiver, retry={"max_attempts": 1})
        destinations["echo"] = {"url": receiver.url(), "auth": {"bearer": {"env": "SECRET"}}}  # read_pages needs it
        installation.configure(destinations, web={"port": port, "admin_token": {"env": "ADMIN"}})
        assert (await installation.command("sync")).code == 0
        await connection.execute(INSERT, [list(AUTH), 1])
        replica = await installation.start()
        await until(connection, "SELECT bool_and(status = 'dead') FROM outbox.job")
        jobs = [job for (job,) in await rows(connection, "SELECT id FROM outbox.job")]
        found = {"web": "\n".join(await read_pages(f"http://127.0.0.1:{port}", jobs))}
        for cloud in AUTH:
            assert "[withheld]" in (await installation.command("ping", cloud)).output
        assert await replica.stop() == 0
    responses = [
        text for (text,) in await rows(connection, "SELECT convert_from(response, 'UTF8') FROM outbox.attempt")
    ]
    assert ["[withheld]" in text for text in responses] == [True] * 3
    dump = [str(find_binaries() / "pg_dump"), "--schema=outbox", installation.dsn]
    found |= {
        "responses": "\n".join(responses),
        "commands": "\n".join(installation.outputs),
        "log": json.dumps(replica.events),
        "traces": "\n".join(str(asdict(span)) for span in collector.spans),
        "dump": (await asyncio.to_thread(subprocess.run, dump, capture_output=True, check=True)).stdout.decode(),
    }
    assert all(found.values())
    secrets = {POD_TOKEN, clouds["aws"].secret_key, *(token for each in clouds.values() for token in each.issued)}
    secrets |= {each.headers["Authorization"].split(".")[-1].split("Signature=")[-1] for each in receiver.arrivals}
    assert [(secret, place) for secret in secrets for place, text in found.items()
            if any(form in text for form in secret_encodings(secret))] == []  # fmt: skip


async def test_customer_endpoint_with_a_destinations_url_gets_no_cloud_credentials(installation, receiver, connection):
    await enable(installation, destinations=one_of_each(receiver, topics=["order.paid"]))
    for cloud in AUTH:
        await add(connection, "acme", receiver.url(f"/{cloud}"))
    await installation.start()
    paid = "INSERT INTO outbox.job (topic, tenant, payload) VALUES ('order.paid', 'acme', '{}')"
    # Send two events, because the replica has cached every credential by the second event.
    for arrived in (6, 12):
        await connection.execute(paid)
        await receiver.wait_for(arrived)

    def proves(arrival):
        return any(name.lower().startswith(("authorization", "x-amz-")) for name in arrival.headers)

    # Only configured destinations get the Relay-Tenant header, which distinguishes them from endpoints.
    kinds = sorted(("Relay-Tenant" in each.headers, proves(each)) for each in receiver.arrivals)
    assert kinds == [(False, False)] * 6 + [(True, True)] * 6


async def test_egress_policy_applies_to_deliveries_but_not_to_token_requests(installation, google, receiver):
    url = f"http://localhost:{receiver.port}/"
    installation.configure({"shop": {"url": url, "egress": "public", "auth": {"google": {}}}})
    pinged = json.loads((await installation.command("ping", "shop", "--json")).output)
    assert (pinged["error_class"], len(google.issued), receiver.arrivals) == ("egress", 1, [])


async def test_check_requests_a_token_from_each_provider_and_suggests_a_fix_on_failure(installation, clouds, receiver):
    async def findings():
        done = await installation.command("check", "--json")
        found = [each for each in map(json.loads, done.output.splitlines()) if each["subject"] == "identity"]
        return done.code, [each["level"] for each in found], [each["sentence"] for each in found]

    installation.configure(one_of_each(receiver) | one_of_each(receiver, "-2"))
    assert (await findings())[:2] == (0, ["ok"] * 3)
    assert [len(each.calls) for each in clouds.values()] == [1] * 3
    for each in clouds.values():
        each.refusing = True
    code, levels, messages = await findings()
    assert (code, levels, receiver.arrivals) == (1, ["fault"] * 3, [])
    for cloud, message, remedy in zip(AUTH, messages, ("trust policy", "roles/iam", "federated"), strict=True):
        assert message.startswith(f"{cloud}, {cloud}-2: {MISSING_CREDENTIAL_ERRORS[cloud]}: ")
        assert remedy in message
        assert POD_TOKEN not in message


async def test_ping_reports_missing_credentials(installation, receiver):
    del installation.environment["AWS_WEB_IDENTITY_TOKEN_FILE"]
    installation.configure(one_of_each(receiver))
    done = await installation.command("ping", "aws")
    assert (done.code, receiver.arrivals) == (1, [])
    assert "no AWS credentials were found: give this process a role" in done.output
    assert "A job would wait without using an attempt." in done.output


@pytest.mark.parametrize(
    ("cloud", "remedy"), [("aws", "lambda:InvokeFunctionUrl"), ("google", "roles/run.invoker"), ("azure", "app role")]
)
async def test_ping_suggests_the_required_cloud_permission_after_a_403(installation, receiver, cloud, remedy):
    receiver.responder = status(403)
    installation.configure(one_of_each(receiver))
    done = await installation.command("ping", cloud)
    assert (done.code, len(receiver.arrivals)) == (1, 1)
    assert remedy in done.output


async def test_ping_dry_run_requests_no_token(installation, clouds, receiver):
    installation.configure(one_of_each(receiver))
    done = await installation.command("ping", "aws", "--dry-run")
    assert "Authorization: AWS4-HMAC-SHA256 [withheld]" in done.output
    assert clouds["aws"].calls == []


def run_at_startup(installation, folder, code):
    """Makes each process of the installation run `code` first."""
    (folder / "sitecustomize.py").write_text(code)
    installation.environment["PYTHONPATH"] += f":{folder}"


async def test_check_ping_and_run_report_a_missing_package_extra(installation, receiver, tmp_path):
    run_at_startup(installation, tmp_path, "import sys\nsys.modules.update(botocore=None, azure=None)\n")
    installation.configure(one_of_each(receiver))
    for command in (("check",), ("ping", "aws"), ("run",)):
        done = await installation.command(*command)
        assert done.code != 0
        for cloud in ("aws", "azure"):
            assert f"pip install '.[{cloud}]'" in done.output + done.error
    assert receiver.arrivals == []


@pytest.mark.parametrize(("auth", "imported"), [({"bearer": {"env": "SECRET"}}, []), ({"google": {}}, ["google.auth"])])
async def test_replica_imports_only_the_needed_cloud_sdk_and_not_in_the_event_loop_thread(
    installation, receiver, connection, tmp_path, auth, imported
):
    notes = tmp_path / "imports"
    notes.touch()
    run_at_startup(
        installation,
        tmp_path,
        f"""
import sys, threading

def note(event, arguments):
    if event == "import" and arguments[0].startswith(("botocore", "google.auth", "azure", "msal")):
        with open({str(notes)!r}, "a") as file:
            print(".".join(arguments[0].split(".")[:2]), threading.current_thread().name, file=file)

sys.addaudithook(note)
""",
    )
    installation.configure({"shop": {"url": receiver.url(), "auth": auth}})
    await connection.execute(INSERT, [["shop"], 1])
    replica = await installation.start()
    await receiver.wait_for(1)
    assert await replica.stop() == 0
    assert set(notes.read_text().splitlines()) == {f"{name} identity" for name in imported}
