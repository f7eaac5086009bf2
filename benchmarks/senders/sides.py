"""Starts and tunes the relay, pgrelay and ulak. Every round gets a new server from the same PostgreSQL build."""

import functools
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import psycopg
from psycopg.types.json import Jsonb

from benchmarks.kit.backlog import Sender, numbered_jobs, start_sender
from benchmarks.kit.jobs import fetch_row
from benchmarks.kit.side_runner import ENVIRONMENT, OPTIONS, WARM_UP, SideRunner, instrumented_postgres
from benchmarks.kit.sides import RELAY, SLOTS, Side
from benchmarks.peers import runtimes
from benchmarks.peers.commands import Job
from relay.local.sandbox import Sandbox
from tests.support.postgres import Postgres
from tests.support.waiting import eventually_sync

# Disable pg_stat_statements, whose overhead would penalize the senders that run more statements.
_OPTIONS = {name: value for name, value in OPTIONS.items() if "pg_stat_statements" not in name + value}
_PGRELAY = Side("pgrelay", "peers/pgrelay.py", "SELECT count(*) FROM pgrelay_job WHERE status <> 'succeeded'")
_ULAK_WORKERS = 4
#: A ulak worker takes one batch per poll, so use the minimum poll interval and the maximum batch size.
_ULAK = {
    "shared_preload_libraries": "ulak",
    "ulak.database": "postgres",
    "ulak.workers": str(_ULAK_WORKERS),
    "ulak.poll_interval": "100",
    "ulak.batch_size": "1000",
    "ulak.http_batch_capacity": "1000",
    "ulak.http_max_connections_per_host": str(SLOTS // _ULAK_WORKERS),
    "ulak.http_timeout": "60",  # includes the wait for a connection behind the rest of the batch
    "ulak.http_allow_internal_urls": "on",
    "ulak.log_level": "warning",
}
_ULAK_LEFT = "SELECT count(*) FROM ulak.queue WHERE status <> 'completed'"
# Insert directly, because ulak's batch function takes no ordering key, and its single-job function reads the whole
# queue on every call.
_ULAK_INSERT = """
INSERT INTO ulak.queue (endpoint_id, payload, ordering_key, status, next_retry_at, created_at)
SELECT e.id, j.payload::jsonb, j.entity, 'pending', now(), clock_timestamp()
  FROM ulak.endpoints e, unnest(%s::text[], %s::text[]) AS j (payload, entity)
"""


@contextmanager
def relay(binaries: Path | None, url: str) -> Iterator[Sender]:
    """Runs one replica with default settings."""
    with _server(binaries) as (sandbox, postgres), start_sender(sandbox, postgres, RELAY, url) as sender:
        yield sender


@contextmanager
def pgrelay(binaries: Path | None, url: str, *, slots: int) -> Iterator[Sender]:
    """Runs one pgrelay worker. Loading pauses its queue, since a suspended worker's locks would block the INSERTs."""
    side = replace(_PGRELAY, python=runtimes.pgrelay_python(), environment={"BENCH_URL": url})
    with _server(binaries) as (sandbox, postgres):
        runner = SideRunner(sandbox, postgres, side)
        with runner.running(url, slots, warm_up=2) as process, runner.connect() as connection:

            def pause(*, paused: bool) -> None:
                connection.execute("UPDATE pgrelay_queue SET paused = %s", (paused,))

            def load(jobs: Sequence[Job]) -> None:
                pause(paused=True)
                with runner.producer() as put:
                    put(jobs)

            yield Sender(postgres, connection, side.left, [process], load, functools.partial(pause, paused=False))


@contextmanager
def ulak(binaries: Path | None, url: str) -> Iterator[Sender]:
    """Runs four ulak background workers, with the same total concurrency as the relay."""
    with _server(binaries, _ULAK) as (_, postgres), psycopg.connect(postgres.dsn(), autocommit=True) as connection:
        connection.execute("CREATE EXTENSION ulak")
        endpoint = {"url": url, "method": "POST", "signing_secret": ENVIRONMENT["BENCH_SECRET"]}
        connection.execute("SELECT ulak.create_endpoint('bench', 'http', %s)", (Jsonb(endpoint),))

        def load(jobs: Sequence[Job]) -> None:
            connection.execute("UPDATE ulak.endpoints SET enabled = false")
            connection.execute(_ULAK_INSERT, ([payload for payload, _ in jobs], [entity for _, entity in jobs]))

        def release() -> None:
            connection.execute("UPDATE ulak.endpoints SET enabled = true")

        load(numbered_jobs(WARM_UP * SLOTS, 0))
        release()
        eventually_sync(lambda: fetch_row(connection, _ULAK_LEFT) == (0,), "ulak's first deliveries", every_s=0.05)
        yield Sender(postgres, connection, _ULAK_LEFT, [], load, release)


@contextmanager
def _server(binaries: Path | None, options: Mapping[str, str] | None = None) -> Iterator[tuple[Sandbox, Postgres]]:
    with (
        Sandbox() as sandbox,
        instrumented_postgres(sandbox, binaries=binaries, options={**_OPTIONS, **(options or {})}) as postgres,
    ):
        yield sandbox, postgres
