"""Command output for a destination that has the `requests` setting."""

import pytest

from tests.integration.cli.jobs import DEAD
from tests.support.receiver import status

ENTRIES = '"*": {method: DELETE, path: "/{entity_id}", also_delivered: [404]}'


@pytest.fixture
def configured(tmp_path, receiver):
    file = tmp_path / "relay.yaml"
    search = f"url: '{receiver.url('/docs?key=hunter2')}', signed: false, topics: ['*'], requests: {{{ENTRIES}}}"
    file.write_text(f"destinations: {{search: {{{search}}}}}")
    return file


@pytest.mark.parametrize(("status_code", "code"), [(204, 0), (405, 0), (404, 1), (401, 1)])
async def test_ping_uses_http_options_if_the_requests_setting_has_no_relay_ping_entry(
    relay, receiver, status_code, code
):
    receiver.responder = status(status_code)
    pinged = await relay("ping", "search")
    assert [(each.method, each.target, each.body) for each in receiver.arrivals] == [
        ("OPTIONS", "/docs?key=hunter2", b"")
    ]
    assert (pinged.code, pinged.out.partition(" after")[0]) == (code, "search, OPTIONS")
    assert "add an entry for relay.ping" in pinged.out


@pytest.mark.parametrize("status_code", [400, 403], ids=["as S3", "as API Gateway"])
async def test_ping_explains_a_rejected_http_options_request_and_sends_no_other_request(relay, receiver, status_code):
    receiver.responder = status(status_code)
    pinged = (await relay("ping", "search", "--json")).json
    assert (pinged["delivered"], [each.method for each in receiver.arrivals]) == (False, ["OPTIONS"])
    assert "may reject OPTIONS but still accept jobs" in pinged["advice"]


async def test_ping_uses_the_method_and_path_of_the_relay_ping_entry(relay, receiver, configured):
    entry = "relay.ping: {method: PUT, path: /ping}"
    configured.write_text(configured.read_text().replace(ENTRIES, f"{ENTRIES}, {entry}"))
    assert (await relay("ping", "search", "--dry-run")).out.startswith(f"PUT {receiver.url('/docs/ping')}?…\n")
    receiver.responder = status(405)
    pinged = (await relay("ping", "search", "--json")).json
    assert (pinged["method"], pinged["delivered"]) == ("PUT", False)
    assert "does not allow PUT at this path" in pinged["advice"]


async def test_job_show_command_includes_the_request_method_and_path(relay, insert):
    waiting, dead = await insert("search", "order:a/b"), await insert("search", "order:..", **DEAD)
    shown = await relay("job", "show", str(waiting))
    assert ["request", "DELETE", "/a%2Fb"] in [line.split() for line in shown.out.splitlines()]
    request = (await relay("dead", "show", str(dead), "--json")).json["request"]
    assert (request["method"], request["path"]) == ("DELETE", "/{entity_id}")
    assert "{entity_id} is . or .." in request["fault"]
    assert (await relay("job", "show", str(await insert("other")), "--json")).json["request"] is None


async def test_destination_status_lists_the_entries_of_the_requests_setting(relay):
    await relay("sync")
    shown = " ".join((await relay("status", "search")).out.split())
    assert "request for * DELETE /{entity_id}; also delivered: 404" in shown


@pytest.mark.parametrize("status_code", [204, 405])
async def test_ping_sent_with_http_options_is_not_reported_as_a_delivery(relay, receiver, status_code):
    receiver.responder = status(status_code)
    pinged = await relay("ping", "search")
    assert "delivered" not in pinged.out
    assert "credentials were not tested" in pinged.out
