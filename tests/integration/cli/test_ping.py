"""`relay ping` sends a test request the way a replica sends a job, and prints the outcome."""

import asyncio
import json
import re
import socket
from pathlib import Path

import pytest
from aiohttp import web
from standardwebhooks import Webhook, WebhookVerificationError

from tests.integration.cli.running import SECRETS, Relay, configure
from tests.integration.cli.shards import Shards, _second, dsns, shards
from tests.support.queries import Connection, rows
from tests.support.receiver import Arrival, Receiver, status

__all__ = ["_second", "dsns", "shards"]  # fixtures


def point_at(configured: Path, url: str) -> None:
    configure(configured, "http://127.0.0.1:9/hook?token=hunter2-url", url)


async def test_ping_sends_one_signed_request_without_inserting_a_job(
    relay: Relay, configured: Path, connection: Connection
) -> None:
    async with Receiver() as receiver:
        point_at(configured, receiver.url("/hook?token=hunter2-url"))
        result = await relay("ping", "billing", "--once")
    assert (result.code, result.err) == (0, "")
    assert re.fullmatch(
        r"billing, after \d+\.\d+ s: delivered, status 204\nA job would be marked as delivered\.\n", result.out
    )
    [arrival] = receiver.arrivals
    Webhook(SECRETS["SIGNING"]).verify(arrival.body, dict(arrival.headers))
    assert json.loads(arrival.body) == {"type": "relay.ping", "destination": "billing"}
    sent = [arrival.headers[name] for name in ("Relay-Topic", "Relay-Sequence", "Relay-Attempt", "Authorization")]
    assert sent == ["relay.ping", "0", "1", SECRETS["BEARER"]]
    assert arrival.key
    assert await rows(connection, "SELECT FROM outbox.job") == []


async def test_ping_dry_run_prints_the_request_without_credentials(
    relay: Relay, configured: Path, connection: Connection
) -> None:
    async with Receiver() as receiver:
        point_at(configured, receiver.url("/hook?token=hunter2-url"))
        result = await relay("ping", "billing", "--dry-run")
    head, _, body = result.out.partition("\n\n")
    assert (result.code, receiver.arrivals, json.loads(body)["type"]) == (0, [], "relay.ping")
    assert head.startswith(f"POST {receiver.url('/hook?…')}\n")
    assert "\nAuthorization: Bearer [withheld]" in head
    assert await rows(connection, "SELECT FROM outbox.operation") == []


async def test_ping_sends_the_selected_database_in_the_relay_database_header(
    shards: Shards, dsns: dict[str, str], receiver: Receiver
) -> None:
    shards.configure(dsns)
    shards.file.write_text(shards.file.read_text().replace("http://127.0.0.1:9/hook", receiver.url()))
    assert "\nRelay-Database: north\n" in (await shards("ping", "billing", "--database", "north", "--dry-run")).out
    assert (await shards("ping", "billing", "--database", "south", "--once")).code == 0
    assert [each.headers["Relay-Database"] for each in receiver.arrivals] == ["south"]


async def test_each_ping_request_has_its_own_idempotency_key(relay: Relay, configured: Path) -> None:
    async with Receiver() as receiver:
        point_at(configured, receiver.url())
        for _ in range(2):
            await relay("ping", "billing")
    assert len({arrival.key for arrival in receiver.arrivals}) == 4


@pytest.mark.parametrize("number", [301, 410, 500])
async def test_ping_exits_with_1_for_a_non_2xx_response(relay: Relay, configured: Path, number: int) -> None:
    async with Receiver(status(number, Location="http://elsewhere.test/x")) as receiver:
        point_at(configured, receiver.url())
        result = await relay("ping", "billing", "--json")
    assert (result.code, result.err) == (1, "")
    pinged = result.json
    assert pinged["duration_s"] > 0
    assert (pinged["destination"], pinged["delivered"], pinged["status"]) == ("billing", False, number)
    assert pinged["error_class"] == "status"
    assert pinged["detail"].startswith(str(number))
    assert len(receiver.arrivals) == 1


async def test_ping_prints_the_redacted_response_body_and_an_explanation(relay: Relay, configured: Path) -> None:
    async def refuse(arrival: Arrival) -> web.Response:
        return web.Response(status=401, text=f"no secret\x1b matches {arrival.headers['Authorization']}")

    async with Receiver(refuse) as receiver:
        point_at(configured, receiver.url())
        result = await relay("ping", "billing")
    _, advice, response = result.out.splitlines()
    assert advice.startswith("The receiver rejected the signature")
    assert advice.endswith("A job would be retried later.")
    assert response == r"response: no secret\x1b matches Bearer [withheld]"


async def test_ping_response_410_does_not_pause_the_destination(
    relay: Relay, configured: Path, connection: Connection
) -> None:
    async with Receiver(status(410)) as receiver:
        point_at(configured, receiver.url())
        assert (await relay("ping", "billing")).code == 1
    assert await rows(connection, "SELECT FROM outbox.destination") == []


async def test_ping_exits_with_1_if_the_connection_fails(relay: Relay, configured: Path) -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        port = closed.getsockname()[1]
        point_at(configured, f"http://127.0.0.1:{port}/hook?token=hunter2-url")
        result = await relay("ping", "billing")
        pinged = (await relay("ping", "billing", "--json")).json
    assert result.code == 1
    assert f" s: not delivered, connect: cannot connect to 127.0.0.1:{port}" in result.out
    assert (pinged["status"], pinged["error_class"]) == (None, "connect")


async def test_ping_without_a_response_times_out_at_the_deadline(relay: Relay, configured: Path) -> None:
    async def never(_: Arrival) -> web.StreamResponse:
        await forever.wait()
        return web.Response()

    forever = asyncio.Event()
    async with Receiver(never) as receiver:
        configure(configured, more=f"  slow: {{url: '{receiver.url()}', signed: false, deadline_s: 0.3}}\n")
        pinged = (await relay("ping", "slow", "--json")).json
        forever.set()
    assert (pinged["delivered"], pinged["error_class"]) == (False, "deadline")


async def test_ping_needs_no_database(run_relay: Relay, configured: Path) -> None:
    async with Receiver() as receiver:
        point_at(configured, receiver.url())
        result = await run_relay(
            "--config",
            str(configured),
            "ping",
            "billing",
            RELAY_DATABASE_DSN="postgresql://nowhere.invalid/x",
            **SECRETS,
        )
    assert result.code == 0


async def test_ping_of_an_unknown_destination_exits_with_2_and_suggests_a_name(relay: Relay) -> None:
    result = await relay("ping", "biling")
    assert (result.code, result.out) == (2, "")
    assert result.err == "relay: there is no destination biling; did you mean billing?\n"


async def test_ping_recognizes_a_login_redirect_and_warns_about_an_html_response(
    relay: Relay, configured: Path
) -> None:
    async def guard(arrival: Arrival) -> web.Response:
        if arrival.path == "/login":
            return web.Response(text="<!doctype html><form></form>", content_type="text/html")
        return web.Response(status=302, headers={"Location": "/login"})

    async with Receiver(guard) as receiver:
        point_at(configured, receiver.url("/hook"))
        guarded = await relay("ping", "billing")
        point_at(configured, receiver.url("/login"))
        form = await relay("ping", "billing")
    assert (guarded.code, "keep `url`" in guarded.out) == (1, True)
    assert (form.code, "Warning: the response is a web page" in form.out) == (0, True)


@pytest.mark.parametrize(
    ("location", "is_apps_script"),
    [
        ("https://script.googleusercontent.com/macros/echo?user_content_key=a", True),
        ("https://accounts.google.com/ServiceLogin?continue=https://script.googleusercontent.com/", False),
        ("https://script.googleusercontent.com.login.test/", False),
        ("https://login-script.googleusercontent.com/", False),
    ],
)
async def test_ping_suggests_also_delivered_only_for_the_redirect_of_apps_script(
    relay: Relay, configured: Path, location: str, *, is_apps_script: bool
) -> None:
    async with Receiver(status(302, Location=location)) as receiver:
        point_at(configured, receiver.url())
        result = await relay("ping", "billing")
    assert (result.code, "also_delivered: [302]" in result.out) == (1, is_apps_script)


@pytest.mark.parametrize("requests", ["", "\n    requests: {order.paid: {method: PUT}}"], ids=["POST", "OPTIONS"])
async def test_ping_fails_while_n8n_starts(relay: Relay, configured: Path, requests: str) -> None:
    async def starting(_arrival: Arrival) -> web.Response:
        return web.Response(text="n8n is starting up. Please wait", content_type="text/html")

    async with Receiver(starting) as receiver:
        point_at(configured, receiver.url() + requests)
        result = await relay("ping", "billing")
    assert [arrival.method for arrival in receiver.arrivals] == ["OPTIONS" if requests else "POST"]
    assert (result.code, "Wait for n8n" in result.out) == (1, True)


@pytest.mark.parametrize(
    ("refusal", "said"),
    [
        (204, "Warning: a second request with a wrong signature was accepted too."),
        (401, "A second request with a wrong signature was rejected with status 401"),
        (429, "A second request with a wrong signature failed (429 Too Many Requests), so it is unknown"),
    ],
)
async def test_second_ping_request_shows_whether_the_receiver_verifies_signatures(
    relay: Relay, configured: Path, refusal: int, said: str
) -> None:
    verified = []

    async def verify(arrival: Arrival) -> web.Response:
        try:
            Webhook(SECRETS["SIGNING"]).verify(arrival.body, dict(arrival.headers))
        except WebhookVerificationError:
            return web.Response(status=refusal)
        verified.append(arrival)
        return web.Response(status=204)

    async with Receiver(verify) as receiver:
        point_at(configured, receiver.url())
        result = await relay("ping", "billing")
    first, second = receiver.arrivals
    assert (result.code, verified, result.out.splitlines()[-1][: len(said)]) == (0, [first], said)
    assert (list(second.headers), second.headers["Authorization"]) == (list(first.headers), SECRETS["BEARER"])


async def test_second_ping_request_also_has_a_wrong_signature_with_the_github_preset(
    relay: Relay, configured: Path, receiver: Receiver
) -> None:
    signatures = "[{preset: github, secret: {env: SIGNING}}]"
    configure(configured, more=f"  hub: {{url: '{receiver.url()}', signatures: {signatures}}}\n")
    await relay("ping", "hub")
    first, second = receiver.arrivals
    assert first.body == second.body
    assert first.headers["X-Hub-Signature-256"] != second.headers["X-Hub-Signature-256"]


@pytest.mark.parametrize(
    ("settings", "options", "code"),
    [
        ("secrets: [{env: SIGNING}]", ["--json"], 0),
        ("signed: false", [], 0),
        ("secrets: [{env: SIGNING}], requests: {relay.ping: {}}", [], 0),
        ("secrets: [{env: SIGNING}], success_statuses: [200]", [], 1),
        # `success_statuses` applies to jobs, not to an OPTIONS request.
        ("secrets: [{env: SIGNING}], success_statuses: [200], requests: {'*': {method: PUT}}", [], 0),
    ],
)
async def test_ping_sends_a_second_request_only_after_a_successful_signed_post(
    relay: Relay, configured: Path, receiver: Receiver, settings: str, options: list[str], code: int
) -> None:
    configure(configured, more=f"  shop: {{url: '{receiver.url()}', {settings}}}\n")
    assert ((await relay("ping", "shop", *options)).code, len(receiver.arrivals)) == (code, 1)


async def test_ping_treats_a_firewall_challenge_as_a_failure(relay: Relay, configured: Path) -> None:
    async with Receiver(status(202, x_amzn_waf_action="challenge")) as receiver:
        point_at(configured, receiver.url())
        result = await relay("ping", "billing")
    assert (result.code, "AWS WAF" in result.out, "A firewall responded" in result.out) == (1, True, True)


async def test_firewall_challenge_does_not_prove_that_signatures_are_verified(relay: Relay, configured: Path) -> None:
    responders = iter([status(204), status(403, cf_mitigated="challenge")])

    async def respond(arrival: Arrival) -> web.StreamResponse:
        return await next(responders)(arrival)

    async with Receiver(respond) as receiver:
        point_at(configured, receiver.url())
        result = await relay("ping", "billing")
    assert "unknown whether the receiver verifies signatures" in result.out


@pytest.mark.parametrize(
    ("settings", "code", "message"),
    [
        ("success_when: {contains: queued}", 0, "marked as delivered"),
        ("success_when: {contains: saved}", 1, "compare it with `success_when`"),
        ("requests: {relay.ping: {success_when: {contains: saved}}}", 1, "the body does not match"),
        ("success_when: {contains: saved}, requests: {'*': {method: PUT}}", 0, "OPTIONS"),
        (
            (
                "success_when: {contains: queued}, "
                "auth: {oauth2: {token_url: 'URL', client_id: a, client_secret: {env: SIGNING}}}"
            ),
            0,
            "marked as delivered",
        ),
    ],
)
async def test_ping_applies_the_success_when_setting_unless_it_sends_an_options_request(
    relay: Relay, configured: Path, settings: str, code: int, message: str
) -> None:
    async def respond(_arrival: Arrival) -> web.Response:
        return web.json_response({"access_token": "a-token", "token_type": "Bearer", "state": "queued"})

    async with Receiver(respond) as receiver:
        configure(
            configured, more=f"  shop: {{url: 'URL', signed: false, {settings}}}\n".replace("URL", receiver.url())
        )
        result = await relay("ping", "shop")
    assert result.code == code
    assert message in " ".join(result.out.split())
