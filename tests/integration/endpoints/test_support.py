"""Support staff can diagnose a customer's failing endpoint with a role that cannot read credentials."""

import hashlib
import html
import re
from collections.abc import AsyncIterator

import psycopg
import pytest

from relay.endpoints.scope import TenantScope
from tests.integration.endpoints.commands import run_json, run_text
from tests.support.endpoints.installation import KEY
from tests.support.endpoints.outage import STATES, SUMMARY_LINE, seed_outage
from tests.support.endpoints.policy import POLICY
from tests.support.installation import Installation
from tests.support.markdown import ROOT
from tests.support.queries import Connection, rows
from tests.support.web.dashboard import TOKENS, form_token, log_in, site


@pytest.fixture
async def name(acme: TenantScope, connection: Connection) -> str:
    """The name of the failing endpoint of the tenant acme."""
    return (await seed_outage(acme, connection))["acme"]


@pytest.fixture
async def reader(installation: Installation, connection: Connection, database: str) -> AsyncIterator[Installation]:
    """An installation that runs commands as a member of `outbox_reader`, without the endpoint encryption key."""
    await connection.execute("CREATE ROLE support_desk LOGIN IN ROLE outbox_reader")
    installation.environment["RELAY_DATABASE_DSN"] = psycopg.conninfo.make_conninfo(database, user="support_desk")
    del installation.environment["ENDPOINT_KEY"]
    yield installation
    await connection.execute("DROP ROLE support_desk")


def documented_commands() -> list[str]:
    """Returns the commands under "A customer is not receiving webhooks" in docs/operate/endpoints.md."""
    section = (ROOT / "docs/operate/endpoints.md").read_text().split("## A customer is not receiving webhooks")[1]
    return re.findall(r"^relay (.*?)(?: +#.*)?$", section.split("\n## ")[0], re.MULTILINE)


async def test_endpoint_list_shows_failure_start_error_and_backlog_of_a_failing_endpoint(
    installation: Installation, name: str
) -> None:
    [row] = [
        each for each in (await run_text(installation, "endpoint list --state failing")).splitlines() if name in each
    ]
    assert re.fullmatch(
        rf"{name} +acme +failing +\d{{4}}-\S+ \S+( UTC)? +4 +0 +http://127.0.0.1:9 +\* +HTTP 503 +-", row
    )
    shown = await run_text(installation, f"endpoint show {name}")
    assert ("failing since" in shown, "active" in shown) == (True, False)


async def test_api_and_dashboard_show_the_error_and_backlog_of_a_failing_endpoint(database: str, name: str) -> None:
    async with site(database, endpoints=POLICY) as found, found.browser() as viewer:
        await log_in(viewer, TOKENS["viewer"])
        page = (await viewer.get("/admin/endpoints?state=failing")).text
        async with found.api_client(TOKENS["viewer"]) as client:
            listed = (await client.get("/admin/api/v1/endpoints?state=failing")).json()["endpoints"]
    assert [(each["state"], each["condition"], each["failing_why"], each["waiting"]) for each in listed] == [
        ("active", "failing", "HTTP 503", 4),
        ("disabled", "disabled", "HTTP 410", 1),
    ]
    row = " ".join(re.sub("<.*?>", " ", page.split("<tbody")[1].partition(">")[2].split("</tbody>")[0]).split())
    assert row == f"{name} http://127.0.0.1:9 acme Failing 2 h ago HTTP 503 4 0 *"


async def test_reader_without_the_key_can_run_every_documented_troubleshooting_command(
    reader: Installation, name: str, connection: Connection
) -> None:
    [(job_id,)] = await rows(connection, "SELECT job_id FROM outbox.attempt")
    steps = [re.sub(r"ep\.\w+", name, each).replace("4711", str(job_id)) for each in documented_commands()]
    output = "".join([await run_text(reader, each) for each in steps])
    assert len(steps) >= 6
    assert (STATES in output, "has been failing since" in output, "order-42" in output) == (True, True, True)
    assert not re.search("hunter2|whsec_|encryption key is missing", output)
    assert (await run_json(reader, f"endpoint show {name}"))["next_try_at"] is not None


@pytest.mark.parametrize("command", ["show --url", "secret", "test"])
async def test_reader_role_cannot_read_credentials_even_with_the_encryption_key(
    reader: Installation, name: str, command: str
) -> None:
    reader.environment["ENDPOINT_KEY"] = KEY
    output = await run_text(reader, f"endpoint {command} {name}", code=3)
    assert ("permission denied" in output, re.search("hunter2|whsec_", output)) == (True, None)


@pytest.mark.usefixtures("name")
async def test_check_as_a_reader_summarizes_endpoints_without_suggesting_outbox_relay(reader: Installation) -> None:
    output = await run_text(reader, "check", code=1)
    assert (SUMMARY_LINE in output, "cannot run a replica" in output, "outbox_relay" in output) == (True, True, False)


async def test_endpoint_show_command_reports_a_change_that_is_not_encrypted_yet(
    installation: Installation, name: str, connection: Connection
) -> None:
    await connection.execute("SELECT outbox.change_endpoint('acme', %s, url => 'http://127.0.0.1:9/new')", (name,))
    assert "is waiting for a replica to encrypt" in await run_text(installation, f"endpoint show {name}")


async def test_only_an_admin_can_create_a_read_only_portal_link_and_it_is_audited(
    database: str, name: str, connection: Connection
) -> None:
    path = f"/admin/endpoints/{name}/portal"
    async with site(database, endpoints=POLICY) as found, found.browser() as admin, found.browser() as viewer:
        await log_in(admin, TOKENS["admin"], name="Ada")
        await log_in(viewer, TOKENS["viewer"])
        seen = await viewer.get(f"/admin/endpoints/{name}")
        assert (path in seen.text, path in (await admin.get(f"/admin/endpoints/{name}")).text) == (False, True)
        assert (await viewer.post(path, data={"form_token": form_token(seen)})).status_code == 403
        assert (await admin.post(path)).status_code == 403
        page = await admin.post(path, data={"form_token": form_token(await admin.get(path)), "why": "ticket 7"})
    [token] = re.findall(r'href="https://app.example/webhooks/open#(.*?)"', html.unescape(page.text))
    stored = await rows(connection, "SELECT link_hash, tenant, read_only FROM outbox.portal_session")
    assert stored == [(hashlib.sha256(token.encode()).digest(), "acme", True)]
    [(actor, *entry)] = await rows(
        connection, "SELECT actor, destination, detail FROM outbox.operation WHERE verb = 'portal open'"
    )
    assert ("Ada" in actor, entry) == (True, [name, {"tenant": "acme", "read_only": True, "why": "ticket 7"}])


@pytest.mark.parametrize(
    "command",
    [
        "job retry --all",
        "job retry --destination {name}",
        "job retry --tenant acme",
        "job cancel --destination {name}",
        "dead redrive --all",
        "dead discard --all --why test",
    ],
)
async def test_reader_role_can_dry_run_bulk_commands(reader: Installation, name: str, command: str) -> None:
    assert "permission denied" not in await run_text(reader, f"{command.format(name=name)} --dry-run")
