"""No output of the relay contains a secret, with a secret configured wherever one is accepted.

tests/integration/telemetry/traces/test_secrets.py covers URLs, payloads and responses in the log;
tests/unit/config/test_secrets.py covers configuration errors and repr.
"""

import asyncio
import json

from aiohttp import web
from psycopg.conninfo import make_conninfo

from tests.support.installation import Installation
from tests.support.leaks import ADMIN_TOKEN, INSERT, read_pages
from tests.support.ports import free_port
from tests.support.queries import Connection, column, until
from tests.support.receiver import Arrival, Receiver

SECRETS = {
    "SIGNING": "whsec_" + "c2lnbmluZy1z" * 3,
    "HEADER": "Bearer token-of-a-header-0123456789",
    "PROXY": "http://user:password-of-the-proxy@127.0.0.1:1",
    "ADMIN": ADMIN_TOKEN,
    "VIEWER": "token-of-a-viewer-0123456789",
    "RELAY_WEB_WAKE_TOKEN": "token-that-wakes-0123456789",
}
PASSWORDS = {"dsn": "password-of-the-database", "listen_dsn": "password-of-the-listener"}
COLLECTOR = "token-of-the-collector"
# The secret part of each value, which must never appear in any output.
NEVER = [
    *(text.split()[-1].removeprefix("whsec_") for name, text in SECRETS.items() if name != "PROXY"),
    "password-of-the-proxy", *PASSWORDS.values(), COLLECTOR,
]  # fmt: skip
# A producer cannot insert this row: its header has a line break, which crashes the attempt.
CRASHES = """
INSERT INTO outbox.job (destination, topic, payload, headers, claims)
VALUES ('echo', 't', '{}', '{"X-A": "a\\nb"}', 1)
"""
VERBS = (
    ("check",), ("status", "--json"), ("dead", "list", "--json"), ("operations",), ("ping", "echo"),
    ("ping", "tunnel", "--json"),
)  # fmt: skip


async def repeat(arrival: Arrival) -> web.StreamResponse:
    """Echoes the request headers, as some receivers do for debugging."""
    return web.json_response(dict(arrival.headers), status=500)


def configure(installation: Installation, receiver: Receiver, port: int) -> list[str]:
    """Writes the configuration file and environment. Returns the names of the destinations."""
    installation.environment |= {
        **SECRETS,
        "RELAY_LOG_LEVEL": "debug",
        "RELAY_DATABASE_DSN": make_conninfo(installation.dsn, password=PASSWORDS["dsn"]),
        "RELAY_DATABASE_LISTEN_DSN": make_conninfo(installation.dsn, password=PASSWORDS["listen_dsn"]),
        "OTEL_EXPORTER_OTLP_ENDPOINT": "http://127.0.0.1:1",
        "OTEL_EXPORTER_OTLP_HEADERS": f"authorization=Bearer {COLLECTOR}",
        "OTEL_METRICS_EXPORTER": "none",
        "OTEL_EXPORTER_OTLP_TIMEOUT": "1",
        "OTEL_BSP_SCHEDULE_DELAY": "50",
    }
    usual = {
        "secrets": [{"env": "SIGNING"}],
        "headers": {"Authorization": {"env": "HEADER"}},
        "retry": {"max_attempts": 1},
    }
    destinations: dict[str, dict[str, object]] = {
        "echo": {"url": receiver.url()},
        "plain": {"url": receiver.url().replace("http:", "https:")},
        "proxied": {"url": "http://shop.invalid/", "proxy": {"env": "PROXY"}, "insecure_http": True},
        "tunnel": {"url": "https://shop.invalid/", "proxy": {"env": "PROXY"}},
    }
    installation.configure(
        {name: {**usual, **each} for name, each in destinations.items()},
        web={"port": port, "admin_token": {"env": "ADMIN"}, "viewer_token": {"env": "VIEWER"}},
    )
    return list(destinations)


async def test_no_output_of_the_relay_contains_a_secret(
    installation: Installation, receiver: Receiver, connection: Connection
) -> None:
    receiver.responder = repeat
    port = free_port()
    names = configure(installation, receiver, port)
    await installation.succeed("sync")
    await connection.execute(INSERT, [names])
    await connection.execute(CRASHES)
    replica = await installation.start()
    await until(connection, "SELECT count(*) = 0 FROM outbox.job WHERE status <> 'dead'")
    jobs = await column(connection, "SELECT id FROM outbox.job ORDER BY id")
    outputs = await read_pages(f"http://127.0.0.1:{port}", jobs)
    shown = (("job", "show", str(jobs[0])), ("job", "show", str(jobs[-1]), "--json"))
    for done in await asyncio.gather(*(installation.command(*verb) for verb in (*VERBS, *shown))):
        outputs.append(done.output + done.error)
    await replica.event("traces_not_exported")
    assert await replica.stop() == 0
    assert replica.logged("attempt_crashed")
    outputs += [json.dumps(each, ensure_ascii=False) for each in replica.events]
    installation.replicas.clear()  # it logged the expected crash

    found = "\n".join(outputs)
    for seen in (
        "Connection refused",
        "X-A",
        "500 Internal Server Error",
        "ValueError",
        "cannot connect to 127.0.0.1:1",
    ):
        assert seen in found
    assert [secret for secret in NEVER if secret in found] == []
    kept = await column(connection, "SELECT convert_from(response, 'UTF8') || detail FROM outbox.attempt")
    assert any("Idempotency-Key" in text for text in kept)
    assert [secret for secret in NEVER if any(secret in text for text in kept)] == []
