"""No credential leaks from a relay that uses every kind of credential, even if receivers echo whole requests."""

import asyncio
import base64
import subprocess
from dataclasses import asdict
from urllib.parse import quote

from aiohttp import web

from relay.local.postgres import find_binaries
from relay.model.destination import PrivateKey
from relay.rules.requests.signing import public_key, signing_key
from tests.support.installation import Installation
from tests.support.leaks import ADMIN_TOKEN, INSERT, read_pages, secret_encodings
from tests.support.oauth_provider import OAuthProvider
from tests.support.ports import free_port
from tests.support.queries import Connection, column, until
from tests.support.receiver import Arrival, Receiver
from tests.support.telemetry.collector import Collector

# Characters that JSON, URLs and HTML escape.
ODD = 'a"b/c+d&e'
SECRETS = {
    "URL": f"path-of-a-secret-url-{quote(ODD, safe='')}",
    "QUERY": "query-of-a-secret-url",
    "STANDARD": "whsec_" + "c3RhbmRhcmQt" * 3,
    "ED25519": "whsk_" + "ZWQyNTUxOS1r" * 3 + "ZWQyNTU=",
    **{name: f"key-of-{name.lower()}-{ODD}" for name in ("GITHUB", "SHOPIFY", "SLACK", "STRIPE", "OWN")},
    "BEARER": f"token-of-a-bearer-{ODD}",
    "PASSWORD": f"password-of-basic-{ODD}",
    "CLIENT": f"secret-of-a-client-{ODD}",
    "HEADER": f"value-of-a-header-{ODD}",
}
COMMANDS = (("check",), ("dead", "list", "--json"), ("ping", "url"))


async def repeat(arrival: Arrival) -> web.StreamResponse:
    """Echoes the request's target and header values in every encoding, with status 500."""
    echoed = [
        arrival.target,
        *arrival.target.split("/"),
        *(word for v in arrival.headers.values() for word in v.split()),
    ]
    if arrival.headers.get("Authorization", "").startswith("Basic "):
        echoed.append(base64.b64decode(arrival.headers["Authorization"][6:]).decode().partition(":")[2])
    # Put credentials first, because the relay stores only the first 4 KiB.
    echoed.sort(key=lambda each: "secret" not in each and "token" not in each and "password" not in each)
    return web.Response(status=500, text="\n".join(form for each in echoed for form in secret_encodings(each)))


def destinations(installation: Installation, receiver: Receiver, identity: Receiver) -> dict[str, dict[str, object]]:
    """One destination for each way to use a credential, and some that fail before a request is sent."""
    url = receiver.url(f"/{SECRETS['URL']}?sig={SECRETS['QUERY']}")
    urls = {"SECRET_URL": url, "REFUSED_URL": url.replace(str(receiver.port), "1"), "TLS_URL": "https" + url[4:]}
    installation.environment |= {**SECRETS, **urls}
    presets: list[dict[str, object]] = [
        {"preset": name, "secret": {"env": name.upper()}} for name in ("github", "shopify", "slack", "stripe")
    ]
    client = {"token_url": identity.url("/token"), "client_id": "relay", "client_secret": {"env": "CLIENT"}}
    return {
        "echo": {"secrets": [{"env": "STANDARD"}, {"env": "ED25519"}], "headers": {"X-Own": {"env": "HEADER"}}},
        "signed": {"secrets": [], "signatures": [*presets, {"header": "X-Sign", "secret": {"env": "OWN"}}]},
        "bearer": {"auth": {"bearer": {"env": "BEARER"}}},
        "basic": {"auth": {"basic": {"username": "relay", "password": {"env": "PASSWORD"}}}},
        "oauth": {"auth": {"oauth2": client}},
        "wrong": {"auth": {"oauth2": {**client, "client_id": "unknown"}}},
        "url": {"url": {"env": "SECRET_URL"}},
        "refused": {"url": {"env": "REFUSED_URL"}},
        "tls": {"url": {"env": "TLS_URL"}},
    }


def headers_of(arrivals: list[Arrival]) -> str:
    """Returns the values of all request headers, except the headers that are meant to carry a credential."""
    own = {"authorization", "x-own"}
    return "\n".join(text for each in arrivals for name, text in each.headers.items() if name.lower() not in own)


async def test_no_credential_leaks_into_logs_traces_pages_commands_or_the_database(
    installation: Installation, receiver: Receiver, connection: Connection
) -> None:
    port, provider = free_port(), OAuthProvider(clients={"relay": SECRETS["CLIENT"]})
    receiver.responder = repeat
    async with Receiver(provider.respond) as identity, Collector() as collector:
        installation.environment |= {
            "RELAY_LOG_LEVEL": "debug",
            "ADMIN": ADMIN_TOKEN,
            "OTEL_EXPORTER_OTLP_ENDPOINT": collector.endpoint,
            "OTEL_METRICS_EXPORTER": "none",
        }
        configured = destinations(installation, receiver, identity)
        usual = {"url": receiver.url(), "retry": {"max_attempts": 1}}
        installation.configure(
            {name: {**usual, **keys} for name, keys in configured.items()},
            web={"port": port, "admin_token": {"env": "ADMIN"}},
        )
        await connection.execute(INSERT, [list(configured)])
        replica = await installation.start()
        unfinished = "SELECT count(*) = 1 FROM outbox.job WHERE status <> 'dead'"  # `wrong` never gets a token
        await until(connection, unfinished)
        await until(connection, "SELECT count(*) > 0 FROM outbox.attempt WHERE error_class = 'token'")
        jobs = await column(connection, "SELECT id FROM outbox.job ORDER BY id")
        found = {"web": "\n".join(await read_pages(f"http://127.0.0.1:{port}", jobs))}
        for done in await asyncio.gather(*(installation.command(*each) for each in COMMANDS)):
            found["commands"] = found.get("commands", "") + done.output + done.error
        assert await replica.stop() == 0
    found["log"] = "\n".join(str(text) for event in replica.events for text in event.values())
    found["traces"] = "\n".join(str(asdict(span)) for span in collector.spans)
    found["headers"] = headers_of(receiver.arrivals + identity.arrivals)
    responses = await column(connection, "SELECT detail || convert_from(response, 'UTF8') FROM outbox.attempt")
    found["responses"] = "\n".join(responses)
    dump = [str(find_binaries() / "pg_dump"), "--schema=outbox", installation.dsn]
    found["dump"] = (await asyncio.to_thread(subprocess.run, dump, capture_output=True, check=True)).stdout.decode()

    [token] = provider.tokens
    assert [each.headers.get("Authorization") for each in receiver.arrivals].count(f"Bearer {token}") == 1
    assert all(found.values())
    assert "[withheld]" in found["responses"]
    assert "401 invalid_client" in found["log"]
    # The public key that a receiver needs to verify signatures is not redacted.
    [key] = [each for each in [signing_key(SECRETS["ED25519"], "echo")] if isinstance(each, PrivateKey)]
    assert f"{public_key(key)} and endpoint id echo" in found["commands"]
    secrets = {**SECRETS, "TOKEN": token, "STANDARD": SECRETS["STANDARD"][6:], "ED25519": SECRETS["ED25519"][5:]}
    assert [(name, place) for name, secret in secrets.items() for place, text in found.items()
            if any(form in text for form in secret_encodings(secret))] == []  # fmt: skip
