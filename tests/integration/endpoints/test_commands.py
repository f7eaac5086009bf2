"""`relay endpoint`, as an operator runs it."""

from relay.endpoints.scope import TenantScope
from tests.integration.cli.jobs import record_failure
from tests.integration.endpoints.commands import run_json, run_text
from tests.support.endpoints.installation import SECTION
from tests.support.endpoints.rows import DEAD, URL, create_endpoint, job
from tests.support.installation import Installation
from tests.support.queries import Connection, rows
from tests.support.receiver import Receiver
from tests.support.schema.rows import connected


async def test_credentials_come_from_references_and_are_printed_only_on_request(installation: Installation) -> None:
    installation.environment |= {"HOOK": URL, "BEARER": "Bearer hunter2-header", "OLD": "their-old-secret"}
    new = await run_json(installation, "endpoint add acme env:HOOK --header Authorization=env:BEARER --secret env:OLD")
    name = new["endpoint"]["name"]
    assert (new["secret"], new["endpoint"]["url"]) == ("their-old-secret", URL)
    assert await run_text(installation, f"endpoint secret {name}") == "their-old-secret\n"
    assert URL in await run_text(installation, f"endpoint show {name} --url")
    for line in (f"show {name}", "list", f"pause {name} --json", f"change {name} --topic order.paid"):
        assert "hunter2" not in await run_text(installation, f"endpoint {line}")


async def test_a_tenants_text_reaches_no_terminal(installation: Installation, acme: TenantScope) -> None:
    name = await create_endpoint(acme, description="\x1b[2J")
    assert "\\x1b[2J" in await run_text(installation, f"endpoint show {name}")


async def test_a_refusal_is_a_sentence(installation: Installation) -> None:
    assert "relay: topics: 'x' matches no" in await run_text(installation, f"endpoint add acme {URL} --topic x", code=5)
    assert "there is no endpoint 'ep.1'" in await run_text(installation, "endpoint pause ep.1", code=5)
    assert "hunter2" not in await run_text(installation, f"endpoint add acme {URL} --secret hunter2", code=2)
    installation.configure({})
    assert "endpoints: this section is missing" in await run_text(installation, "endpoint list", code=2)


async def test_dead_jobs_are_listed_and_resent(
    installation: Installation, acme: TenantScope, connection: Connection
) -> None:
    name = await create_endpoint(acme)
    first, second = [await job(connection, "acme", DEAD) for _ in range(2)]
    assert (await run_json(installation, f"endpoint resend {name} {first}"))["resent"] == 1
    assert (await run_json(installation, f"endpoint jobs {name} --status dead"))["id"] == second
    assert await run_text(installation, f"endpoint resend {name} --since 1h") == "1 job will be sent again\n"


async def test_the_job_list_says_when_the_limit_cuts_it_off(
    installation: Installation, acme: TenantScope, connection: Connection
) -> None:
    name = await create_endpoint(acme)
    for _ in range(2):
        await job(connection, "acme", DEAD)
    errors = [(await installation.command("endpoint", "jobs", name, "--limit", limit)).error for limit in "12"]
    assert ["there may be more" in error for error in errors] == [True, False]


async def test_rekey_says_what_it_cannot_decrypt(installation: Installation, acme: TenantScope) -> None:
    await create_endpoint(acme)
    installation.configure({}, endpoints={**SECTION, "keys": [{"env": "OTHER_KEY"}]})
    assert "1 endpoint skipped: no key" in await run_text(installation, "endpoint rekey", code=5)


async def test_an_erasure_reports_what_it_keeps(
    installation: Installation, acme: TenantScope, connection: Connection
) -> None:
    await create_endpoint(acme)
    await job(connection, "acme")
    kept = await job(connection, "acme", destination="billing")
    assert "1 job kept" in await run_text(installation, "endpoint erase-tenant acme --yes", code=5)
    assert await rows(connection, "SELECT id FROM outbox.job") == [(kept,)]


async def test_a_tenant_erasure_reports_a_locked_response(
    installation: Installation, connection: Connection, database: str
) -> None:
    await record_failure(connection, 100, "422", response=b"echo")
    async with connected(database) as blocker, blocker.transaction():
        await blocker.execute("SELECT FROM outbox.attempt FOR SHARE")
        printed = await run_text(installation, "endpoint erase-tenant acme --yes --json", code=5)
    assert "1 deleted job were not cleared" in printed
    assert "job or timer skipped" not in printed


async def test_saving_prints_its_warnings_and_what_differs(installation: Installation, acme: TenantScope) -> None:
    name = await create_endpoint(acme, headers={"X-Key": "a"})
    assert f"relay: warning: {name} has the same URL" in await run_text(
        installation, f"endpoint add acme {URL} --key k"
    )
    assert "was not changed; it differs in url" in await run_text(installation, f"endpoint add acme {URL}2 --key k")
    moved = await run_text(installation, f"endpoint change {name} --url https://127.0.0.1:9/")
    assert "relay: warning: the headers were removed" in moved


async def test_a_test_prints_the_headers_of_its_request(
    installation: Installation, acme: TenantScope, receiver: Receiver
) -> None:
    printed = await run_text(
        installation, f"endpoint test {await create_endpoint(acme, receiver.url(), headers={'X-Key': 'a'})}"
    )
    assert f"  webhook-id: {receiver.arrivals[0].key}\n" in printed
    assert "  X-Key: [withheld]\n" in printed
