"""Secrets never appear in logs or command output, even if a receiver echoes them back."""

import json

from aiohttp import web
from psycopg.conninfo import make_conninfo

from tests.support.installation import SECRET, Installation
from tests.support.queries import Connection, until
from tests.support.receiver import Arrival, Receiver, raw_receiver
from tests.support.receiver import Connection as RawConnection

# None of these values may be logged. The URL path is included because some receivers put a token there.
SECRETS = {
    "signing": SECRET.removeprefix("whsec_"),
    "header": "token-of-a-header",
    "path": "token-in-a-path",
    "query": "token-in-a-query",
    "password": "password-of-the-database",
    "payload": "payload-4111111111111111",
    "row_header": "token-of-a-row",
    "entity": "customer-of-a-lane",
    "location": "token-in-a-location",
    "reason": "words-of-a-receiver",
    "collector": "token-of-the-collector",
    "endpoint": "token-of-an-endpoint",
}
INSERT = (
    "INSERT INTO outbox.job (destination, topic, entity_key, payload, headers)"
    " SELECT d, 't', %(entity)s, json_build_object('card', %(payload)s::text),"
    "        jsonb_build_object('X-Row', %(row_header)s::text)"
    "   FROM unnest(%(destinations)s::text[]) d"
)
# Counts the jobs that have not reached their expected state: dead, or for `gone`, waiting at a paused destination.
UNFINISHED = (
    "SELECT count(*) FROM outbox.job j JOIN outbox.destination d ON d.name = j.destination"
    " WHERE CASE d.name WHEN 'gone' THEN d.paused_at IS NULL ELSE j.status <> 'dead' END"
)


async def echo_or_redirect(arrival: Arrival) -> web.StreamResponse:
    """Echoes the request in an error response, or redirects to a URL that contains secrets."""
    match arrival.path.split("/")[1]:
        case "moved":
            location = (
                f"https://user:{SECRETS['location']}@elsewhere.example/{SECRETS['location']}?{SECRETS['location']}"
            )
            return web.Response(status=302, headers={"Location": location})
        case "gone":
            return web.Response(status=410, reason=SECRETS["reason"], body=arrival.body)
        case _:
            headers = {f"X-{name}": value for name, value in arrival.headers.items()}
            return web.Response(status=500, reason=SECRETS["reason"], headers=headers, body=arrival.body)


async def echo_raw_bytes(connection: RawConnection) -> None:
    """Echoes the raw request bytes instead of sending an HTTP response."""
    await connection.write(await connection.reader.read(65536))


async def test_replica_logs_no_secrets_and_no_payloads(
    untraced: Installation, receiver: Receiver, connection: Connection
) -> None:
    receiver.responder = echo_or_redirect
    end = f"{SECRETS['path']}?token={SECRETS['query']}"
    async with raw_receiver(echo_raw_bytes) as parrot:
        urls = {
            "echo": receiver.url(f"/echo/{end}"),
            "moved": receiver.url(f"/moved/{end}"),
            "gone": receiver.url(f"/gone/{end}"),
            "refused": f"http://127.0.0.1:1/{end}",
            "plain": receiver.url(f"/{end}").replace("http:", "https:"),
            "nowhere": f"https://nowhere.invalid/{end}",
            "parrot": parrot.url(f"/{end}"),
        }
        destination = {"headers": {"Authorization": {"env": "TOKEN"}}, "retry": {"max_attempts": 2, "base_s": 0.01}}
        untraced.configure({name: {"url": url, **destination} for name, url in urls.items()})
        untraced.environment |= {
            "TOKEN": f"Bearer {SECRETS['header']}",
            "RELAY_LOG_LEVEL": "debug",
            "RELAY_DATABASE_DSN": make_conninfo(untraced.dsn, password=SECRETS["password"]),
            # Nothing listens on this port, so the replica logs an export error, which could leak the URL.
            "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT": f"http://user:{SECRETS['endpoint']}@127.0.0.1:1/v1?{SECRETS['endpoint']}",
            "OTEL_EXPORTER_OTLP_HEADERS": f"authorization=Bearer {SECRETS['collector']}",
            "OTEL_EXPORTER_OTLP_TIMEOUT": "3",
            "OTEL_BSP_SCHEDULE_DELAY": "50",
        }
        await connection.execute(INSERT, {**SECRETS, "destinations": list(urls)})
        assert (await untraced.command("sync")).code == 0
        replica = await untraced.start()
        await until(connection, f"SELECT ({UNFINISHED}) = 0")
        await replica.event("traces_not_exported")
        assert await replica.stop() == 0

    printed = "\n".join(json.dumps(each, ensure_ascii=False) for each in replica.events)
    for name in ("destination_paused", "job_dead", "traces_not_exported", "Connection refused", "replica_stopped"):
        assert name in printed
    assert [secret for secret in SECRETS.values() if secret in printed] == []


async def test_check_and_ping_print_no_secrets(untraced: Installation, receiver: Receiver) -> None:
    receiver.responder = echo_or_redirect
    end = f"{SECRETS['path']}?token={SECRETS['query']}"
    headers = {"Authorization": {"env": "TOKEN"}}
    untraced.configure({"echo": {"url": receiver.url(f"/echo/{end}"), "headers": headers}})
    untraced.environment |= {"TOKEN": f"Bearer {SECRETS['header']}"}
    for verb in (("check",), ("ping", "echo")):
        done = await untraced.command(*verb)
        assert [secret for secret in SECRETS.values() if secret in done.output + done.error] == [], verb
