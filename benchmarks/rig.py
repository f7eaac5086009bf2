"""What the benchmarks of lanes stand on: one PostgreSQL with durable settings, receivers, and one relay process."""

import asyncio
import json
import os
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import Any

import httpx
import psycopg

from benchmarks.tls import Chain
from relay.database.schema.migrate import migrate
from relay.local.sandbox import Sandbox
from tests.support.postgres import Postgres

ROOT = Path(__file__).parents[1]
NAME = "bench"
#: JSON of 500 bytes.
PAYLOAD = json.dumps("x" * 498)
ENVIRONMENT = {
    # The relay refuses a variable with its prefix that names no setting.
    **{name: value for name, value in os.environ.items() if not name.startswith("RELAY_TEST_")},
    "BENCH_SECRET": "whsec_c2VjcmV0LWZvci10aGUtYmVuY2htYXJrLW9ubHk=",
    "PYTHONPATH": str(ROOT),
}
_REPLICAS = b"SELECT count(*) FROM pg_stat_activity WHERE application_name LIKE 'relay %' AND datname = current_catalog"
_LEFT = b"SELECT count(*) FROM outbox.job WHERE status <> 'done'"
# A new client loads all root certificates. One for each poll would take a third of a core from the measured side.
_CLIENT = httpx.Client(trust_env=False, timeout=60, limits=httpx.Limits(max_keepalive_connections=0))


def counted(url: str, *, forget: bool = False) -> dict[str, Any]:
    """What a `receiver` has counted. With `forget` it starts again at 0."""
    counts: dict[str, Any] = _CLIENT.get(
        httpx.URL(url).copy_with(scheme="http", path="/" if forget else "/count")
    ).json()
    return counts


def arrived(url: str, *, forget: bool = False) -> tuple[int, int]:
    """How many requests, and how many different jobs, a `receiver` has counted."""
    counts = counted(url, forget=forget)
    return counts["requests"], counts["keys"]


@contextmanager
def receiver(delay_ms: float, chain: Chain | None = None, *, resumes: bool = False) -> Iterator[str]:
    """A receiver that answers after `delay_ms`; its URL. With a `chain` it speaks TLS, and may resume sessions."""
    tls = ["--certificate", str(chain.certificate), *["--resumes"] * resumes] if chain else []
    process = subprocess.Popen(
        [sys.executable, "-m", "tests.support.sink", str(delay_ms), *tls],
        stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, cwd=ROOT,
    )  # fmt: skip
    try:
        assert process.stdout is not None
        yield f"{'https' if chain else 'http'}://127.0.0.1:{process.stdout.readline().strip()}/"
    finally:
        process.communicate()


class Rig:
    """A migrated database that is emptied between two measurements."""

    def __init__(self, sandbox: Sandbox, postgres: Postgres, database: str = "lanes") -> None:
        self._sandbox = sandbox
        self._database = database
        self.dsn = postgres.create_database(database)
        asyncio.run(migrate(self.dsn))

    def connect(self) -> psycopg.Connection:
        """A connection of a superuser, in autocommit."""
        return psycopg.connect(self.dsn, autocommit=True)

    def empty(self, connection: psycopg.Connection) -> None:
        """No jobs, and nobody who subscribes."""
        connection.execute("TRUNCATE outbox.job, outbox.attempt, outbox.destination")

    def row(self, connection: psycopg.Connection, query: str, *parameters: object) -> tuple[Any, ...]:
        """The one row of a query."""
        [row] = connection.execute(query.encode(), parameters or None).fetchall()
        return row

    def receiver(self, delay_ms: float) -> AbstractContextManager[str]:
        """A receiver that answers after `delay_ms`; its URL."""
        return receiver(delay_ms)

    @contextmanager
    def relay(self, url: str, *, slots: int, **settings: object) -> Iterator[None]:
        """One replica that delivers to `url` with so many slots, and with these groups of settings."""
        with self.replica({NAME: {"url": url, "max_in_flight": slots}}, **settings):
            yield

    @contextmanager
    def replica(
        self,
        destinations: Mapping[str, Mapping[str, object]],
        environment: Mapping[str, str] = ENVIRONMENT,
        /,
        **settings: object,
    ) -> Iterator[subprocess.Popen[bytes]]:
        """One replica with these destinations, signed, and these groups of settings."""
        config = self._sandbox.path / f"{self._database}.yaml"
        signed = {name: {"secrets": [{"env": "BENCH_SECRET"}], **own} for name, own in destinations.items()}
        config.write_text(
            json.dumps(
                {
                    "database": {"dsn": self.dsn},
                    "log": {"level": "error"},
                    "destinations": signed,
                    **settings,
                }
            )
        )
        argv = [sys.executable, "-m", "relay", "-c", str(config)]
        subprocess.run([*argv, "sync"], env=environment, cwd=ROOT, stdout=subprocess.DEVNULL, check=True)
        # Its log is not to stand among the figures.
        replica = subprocess.Popen([*argv, "run"], env=environment, cwd=ROOT, stdout=sys.stderr)
        try:
            with self.connect() as connection:
                while connection.execute(_REPLICAS).fetchone() == (0,):
                    assert replica.poll() is None, "the replica did not start"
                    time.sleep(0.02)
            yield replica
        finally:
            replica.terminate()
            assert replica.wait() == 0, "the replica failed"

    def drained(self, connection: psycopg.Connection) -> None:
        """Returns when every job is delivered."""
        while connection.execute(_LEFT).fetchone() != (0,):
            time.sleep(0.05)
