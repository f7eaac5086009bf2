"""An endpoint's secret, header values and URL path are never stored in plain text or logged, even if echoed back."""

import asyncio
import json
import subprocess
from dataclasses import asdict, dataclass

import httpx
import pytest
from aiohttp import web
from psycopg import AsyncConnection

from relay.local.postgres import find_binaries
from relay.local.sandbox import Sandbox
from tests.support.endpoints.installation import enable
from tests.support.installation import Installation
from tests.support.leaks import secret_encodings
from tests.support.ports import free_port
from tests.support.postgres import Postgres
from tests.support.queries import Connection, column, until
from tests.support.receiver import Arrival, Receiver
from tests.support.telemetry.collector import Collector
from tests.support.waiting import WAIT_TIMEOUT_S
from tests.system.receivers.hosts import closed_port

WAYS = ("sql", "cli")
ADD = "SELECT outbox.add_endpoint(%s, %s, headers => %s::jsonb, secret => %s)"
INSERT = """
INSERT INTO outbox.job (tenant, topic, payload, max_attempts)
SELECT tenant, 'order.paid', '{}', 2 FROM unnest(%s::text[]) tenant
"""
ATTEMPTS = "SELECT concat(detail, ' ', convert_from(response, 'UTF8')) FROM outbox.attempt"


def credentials(way: str) -> dict[str, str]:
    """Returns the credentials of the endpoints that are added through `way`, which is `sql` or `cli`."""
    return {
        "path": f"path-by-{way}-0123456789",
        "query": f"query-by-{way}-0123456789",
        "header": f'header-by-{way}-a"b/c+d&e',
        "secret": f"signing-secret-by-{way}",
    }


async def repeat(arrival: Arrival) -> web.StreamResponse:
    """Echoes the request and the receiver's signing secret in several encodings."""
    way = arrival.headers["X-Way"]
    echoed = [arrival.target, arrival.path, arrival.headers["Authorization"], *credentials(way).values()]
    text = "\n".join(form for each in echoed for form in secret_encodings(each))
    if arrival.path.startswith("/moved"):
        return web.Response(status=308, text=text, headers={"Location": f"{arrival.target}&again"})
    return web.Response(status=500, reason=arrival.target, text=text, headers={"Retry-After": arrival.path})


@dataclass(frozen=True)
class Written:
    """The results of one run: the text of each output (log, dump and so on), and each credential by (way, name)."""

    places: dict[str, str]
    credentials: dict[tuple[str, str], str]

    def found_in(self, place: str) -> set[tuple[str, str]]:
        return {
            name
            for name, text in self.credentials.items()
            if any(f in self.places[place] for f in secret_encodings(text))
        }


async def add_endpoints(installation: Installation, connection: Connection, bases: list[str]) -> dict[str, str]:
    """Adds an endpoint at each base URL through both SQL and the CLI, and rotates one secret.

    Returns the secrets that the relay generated.
    """
    for way in WAYS:
        own = credentials(way)
        headers = {"Authorization": f"Bearer {own['header']}", "X-Way": way}
        installation.environment["IMPORTED"] = own["secret"]
        for url in (f"{base}/{own['path']}?token={own['query']}" for base in bases):
            if way == "sql":
                await connection.execute(ADD, (way, url, json.dumps(headers), own["secret"]))
            else:
                options = [f"--header={name}={text}" for name, text in headers.items()]
                done = await installation.command("endpoint", "add", way, url, *options, "--secret=env:IMPORTED")
                assert done.code == 0, done.error
    # Only a replica detects this endpoint's errors: a line break in the header, and an invalid host name.
    own = credentials("sql")
    faulty = ("faulty", f"https://a..b/{own['path']}", json.dumps({"X": own["header"] + "\n"}), None)
    await connection.execute(ADD, faulty)
    await until(connection, "SELECT bool_and(unsealed IS NULL) FROM outbox.endpoint")
    [made_by_replica] = await column(connection, "SELECT name FROM outbox.endpoint WHERE fault IS NOT NULL")
    [rotated, *_] = await column(connection, "SELECT name FROM outbox.endpoint WHERE tenant = 'cli'")
    commands = {"sql": ("secret", made_by_replica), "cli": ("rotate", rotated)}
    made = {way: (await installation.command("endpoint", *each)).output.strip() for way, each in commands.items()}
    assert all(each.startswith("whsec_") for each in made.values())
    return {way: each.removeprefix("whsec_") for way, each in made.items()}


@pytest.fixture(scope="module")
async def written(
    sandbox: Sandbox, postgres: Postgres, template: str, tmp_path_factory: pytest.TempPathFactory
) -> Written:
    """One run in which every endpoint fails, with an echo, a redirect, a refused connection or a TLS error."""
    dsn, port = postgres.create_database("endpoint_secrets", template=template), free_port()
    installation = Installation(sandbox, tmp_path_factory.mktemp("secrets"), dsn)
    async with (
        await AsyncConnection.connect(dsn, autocommit=True) as connection,
        Receiver(repeat) as receiver,
        Receiver() as events,
        Collector() as collector,
    ):
        await connection.execute("ALTER DATABASE endpoint_secrets SET log_statement = 'all'")
        installation.environment |= {
            "RELAY_LOG_LEVEL": "debug",
            "OTEL_EXPORTER_OTLP_ENDPOINT": collector.endpoint,
            "OTEL_METRICS_EXPORTER": "none",
            "OTEL_BSP_SCHEDULE_DELAY": "50",
        }
        destinations = {"events": {"url": events.url(), "topics": ["relay.*"]}}
        await enable(installation, {"failing_after_s": 0.01}, destinations, web={"port": port})
        try:
            replica = await installation.start()
            with closed_port() as refusing:
                bases = [receiver.url(""), receiver.url("/moved"), f"http://127.0.0.1:{refusing}"]
                bases.append(receiver.url("").replace("http:", "https:"))
                made = await add_endpoints(installation, connection, bases)
                await connection.execute(INSERT, [list(WAYS)])
                await until(connection, "SELECT bool_and(status = 'dead') FROM outbox.job WHERE tenant IS NOT NULL")
            await collector.wait_until(lambda: sum(span.failed for span in collector.spans) >= 2 * len(bases))
            async with httpx.AsyncClient(trust_env=False, timeout=WAIT_TIMEOUT_S) as client:
                places = {"metrics": (await client.get(f"http://127.0.0.1:{port}/metrics", timeout=60)).text}
            assert await replica.stop() == 0
        finally:
            await installation.close()
        places["attempts"] = "\n".join(await column(connection, ATTEMPTS))
    places["log"] = "\n".join(str(text) for event in replica.events for text in event.values())
    places["spans"] = "\n".join(str(asdict(span)) for span in collector.spans)
    dump = [str(find_binaries() / "pg_dump"), dsn]
    places["dump"] = (await asyncio.to_thread(subprocess.run, dump, capture_output=True, check=True)).stdout.decode()
    places["statements"] = (sandbox.path / "postgres.log").read_text(errors="replace")
    places["requests"] = "\n".join(f"{each.target} {each.headers['Authorization']}" for each in receiver.arrivals)
    given = {(way, name): text for way in WAYS for name, text in credentials(way).items()}
    return Written(places, given | {(way, "made"): text for way, text in made.items()})


def test_receiver_gets_the_credentials_in_the_url_path_query_and_headers(written: Written) -> None:
    assert written.found_in("requests") == {(way, name) for way in WAYS for name in ("path", "query", "header")}


@pytest.mark.parametrize(
    ("place", "sign"),
    [
        ("dump", "COPY outbox.endpoint "),
        ("log", "Connection refused"),
        ("metrics", "relay_endpoint_attempts_failed"),
        ("spans", "'failed': True"),
        ("attempts", "[withheld]"),
    ],
)
def test_no_endpoint_credential_appears_in_dump_log_metrics_spans_or_attempts(
    written: Written, place: str, sign: str
) -> None:
    assert sign in written.places[place]
    assert written.found_in(place) == set()


def test_cli_and_replica_send_no_plaintext_credential_to_postgresql(written: Written) -> None:
    """The application's own connection does pass credentials in plain text, but its statements are not logged."""
    assert "outbox.add_endpoint" in written.places["statements"]
    assert "Parameters: $1 = " in written.places["statements"].replace("parameters:", "Parameters:")
    assert written.found_in("statements") == set()
