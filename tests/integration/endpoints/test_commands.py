"""The `relay endpoint` commands."""

from relay.endpoints.scope import TenantScope
from tests.integration.cli.jobs import record_failure
from tests.integration.endpoints.commands import run_json, run_text
from tests.support.endpoints.installation import SECTION
from tests.support.endpoints.rows import DEAD, URL, create_endpoint, job
from tests.support.installation import Installation
from tests.support.queries import Connection, rows
from tests.support.receiver import Receiver
from tests.support.schema.rows import connected


async def test_credentials_are_read_from_env_references_and_printed_only_on_request(installation: Installation) -> None:
    installation.environment |= {"HOOK": URL, "BEARER": "Bearer hunter2-header", "OLD": "their-old-secret"}
    new = await run_json(installation, "endpoint add acme env:HOOK --header Authorization=env:BEARER --secret env:OLD")
    name = new["endpoint"]["name"]
    assert (new["secret"], new["endpoint"]["url"]) == ("their-old-secret", URL)
    assert await run_text(installation, f"endpoint secret {name}") == "their-old-secret\n"
    assert URL in await run_text(installation, f"endpoint show {name} --url")
    for line in (f"show {name}", "list", f"pause {name} --json", f"change {name} --topic order.paid"):
        assert "hunter2" not in await run_text(installation, f"endpoint {line}")


async def test_endpoint_show_and_list_commands_escape_terminal_control_characters_in_the_description(
    installation: Installation, acme: TenantScope
) -> None:
    name = await create_endpoint(acme, description="\x1b[2J")
    for line in (f"endpoint show {name}", "endpoint list"):
        assert "\\x1b[2J" in await run_text(installation, line)


async def test_endpoint_command_errors_have_a_readable_message_and_the_right_exit_code(
    installation: Installation,
) -> None:
    assert "relay: topics: 'x' matches no" in await run_text(installation, f"endpoint add acme {URL} --topic x", code=5)
    assert "there is no endpoint 'ep.1'" in await run_text(installation, "endpoint pause ep.1", code=5)
    assert "hunter2" not in await run_text(installation, f"endpoint add acme {URL} --secret hunter2", code=2)
    installation.configure({})
    assert "endpoints: this section is missing" in await run_text(installation, "endpoint list", code=2)


async def test_endpoint_commands_list_and_resend_dead_jobs(
    installation: Installation, acme: TenantScope, connection: Connection
) -> None:
    name = await create_endpoint(acme)
    first, second = [await job(connection, "acme", DEAD) for _ in range(2)]
    assert (await run_json(installation, f"endpoint resend {name} {first}"))["resent"] == 1
    assert (await run_json(installation, f"endpoint jobs {name} --status dead"))["id"] == second
    assert await run_text(installation, f"endpoint resend {name} --since 1h") == "1 job will be sent again\n"


async def test_endpoint_jobs_command_warns_when_the_limit_truncates_the_list(
    installation: Installation, acme: TenantScope, connection: Connection
) -> None:
    name = await create_endpoint(acme)
    for _ in range(2):
        await job(connection, "acme", DEAD)
    errors = [(await installation.command("endpoint", "jobs", name, "--limit", limit)).error for limit in "12"]
    assert ["there may be more" in error for error in errors] == [True, False]


async def test_rekey_reports_endpoints_that_no_key_can_decrypt(installation: Installation, acme: TenantScope) -> None:
    await create_endpoint(acme)
    installation.configure({}, endpoints={**SECTION, "keys": [{"env": "OTHER_KEY"}]})
    assert "1 endpoint skipped: no key" in await run_text(installation, "endpoint rekey", code=5)


async def test_erase_tenant_keeps_and_reports_pending_jobs_of_configured_destinations(
    installation: Installation, acme: TenantScope, connection: Connection
) -> None:
    await create_endpoint(acme)
    await job(connection, "acme")
    kept = await job(connection, "acme", destination="billing")
    assert "1 job kept" in await run_text(installation, "endpoint erase-tenant acme --yes", code=5)
    assert await rows(connection, "SELECT id FROM outbox.job") == [(kept,)]


async def test_erase_tenant_reports_a_stored_response_that_is_locked_and_cannot_be_cleared(
    installation: Installation, connection: Connection, database: str
) -> None:
    await record_failure(connection, 100, "422", response=b"echo")
    async with connected(database) as blocker, blocker.transaction():
        await blocker.execute("SELECT FROM outbox.attempt FOR SHARE")
        printed = await run_text(installation, "endpoint erase-tenant acme --yes --json", code=5)
    assert "1 deleted job were not cleared" in printed
    assert "job or timer skipped" not in printed


async def test_endpoint_add_and_change_print_warnings_and_differing_fields(
    installation: Installation, acme: TenantScope
) -> None:
    name = await create_endpoint(acme, headers={"X-Key": "a"})
    assert f"relay: warning: {name} has the same URL" in await run_text(
        installation, f"endpoint add acme {URL} --key k"
    )
    assert "was not changed; it differs in url" in await run_text(installation, f"endpoint add acme {URL}2 --key k")
    moved = await run_text(installation, f"endpoint change {name} --url https://127.0.0.1:9/")
    assert "relay: warning: the headers were removed" in moved


async def test_endpoint_test_command_prints_the_request_headers_with_custom_values_redacted(
    installation: Installation, acme: TenantScope, receiver: Receiver
) -> None:
    printed = await run_text(
        installation, f"endpoint test {await create_endpoint(acme, receiver.url(), headers={'X-Key': 'a'})}"
    )
    assert f"  webhook-id: {receiver.arrivals[0].key}\n" in printed
    assert "  X-Key: [withheld]\n" in printed
    assert f"{receiver.arrivals[0].body.decode()}\n" in printed
