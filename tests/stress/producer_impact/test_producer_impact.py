"""Producers with slow commits run during each relay activity, and must not be blocked by it.

Each activity has its own database and a replica with default settings. `bounds.py` defines the limits. Reported values:
- `commits`, `p99_ms`: the number and latency of producer transactions
- `waits`: per documented bound, the number of producer waits of 1 ms or more, and the longest wait in ms
- `notify_share`: the fraction of samples in which the relay held the NOTIFY lock during a slow commit
- `connections`, `oldest_s`: the relay's peak connection count, and the age of its oldest transaction
- `wal_mb`: WAL written by the whole server; `temporary_mb`: the relay's temporary files
"""

import asyncio
import time
from collections import defaultdict
from pathlib import Path
from typing import Any

import pytest
from psycopg import AsyncConnection

from benchmarks.kit.counting_receiver import receiver
from relay.database.schema.migrate import migrate
from relay.local.sandbox import Sandbox
from tests.stress.producer_impact.activities import ACTIVITIES, NEGATIVE_CONTROL, Activity, Outbox
from tests.stress.producer_impact.bounds import Observations, bound_name, find_violations
from tests.stress.producer_impact.monitor import LOGGING, Monitor
from tests.stress.producer_impact.producers import PRODUCERS, Producers
from tests.support.databases import run, temporary_database
from tests.support.endpoints.installation import KEY, SECTION
from tests.support.installation import Installation
from tests.support.percentile import p99
from tests.support.postgres import Postgres

pytestmark = pytest.mark.timed

# commit_delay has no effect without fsync.
_SLOW_COMMITS = {"fsync": "on", "commit_delay": "5000", "commit_siblings": "0"}
# PostgreSQL logs only lock waits that last longer than deadlock_timeout.
_ROLE = "CREATE ROLE shop LOGIN; ALTER ROLE shop SET deadlock_timeout = '1ms'"
_SHOP = (Path(__file__).parent / "shop.sql").read_bytes()
_TEMPLATE = "migrated"
_PRODUCTS = 1_000


@pytest.fixture(scope="module")
async def slow():
    """A PostgreSQL with slow commits, the application's role, and a template."""
    with Sandbox() as sandbox, Postgres(sandbox, tcp=True, options=_SLOW_COMMITS | LOGGING) as postgres:
        await migrate(postgres.create_database(_TEMPLATE), endpoints=True)
        await run(postgres.dsn(), _ROLE)
        yield postgres


@pytest.fixture(scope="module")
def url():
    with receiver(0) as url:
        yield url


@pytest.fixture
async def installation(sandbox, slow, tmp_path):
    async with (
        temporary_database(slow, _TEMPLATE, "shop") as dsn,
        Installation(sandbox, tmp_path, dsn, fresh=True) as relay,
    ):
        relay.base_settings = {
            "endpoints": {key: SECTION[key] for key in ("keys", "topics", "egress", "insecure_http")}
        }
        relay.environment["ENDPOINT_KEY"] = KEY
        yield relay


@pytest.fixture
def violated_bounds(slow, url, installation, length, report):
    """Returns a function that runs an activity, reports its measurements, and returns the violated bounds."""

    async def violated_bounds(activity: Activity) -> list[str]:
        rows = activity.rows // length(5, 1)
        products = rows if activity is ACTIVITIES["snapshot"] else _PRODUCTS
        async with (
            await AsyncConnection.connect(installation.dsn, autocommit=True, application_name="test") as connection,
            await AsyncConnection.connect(installation.dsn, autocommit=True, application_name="test") as sampling,
        ):
            outbox = Outbox(installation, connection, rows)
            await _prepare(outbox, activity, url, products)
            watch, producers = Monitor(sampling, slow.data_dir), Producers(installation.dsn, products)
            took_s = await _run(outbox, activity, watch, producers)
        assert producers.took_ms.keys() == PRODUCERS.keys()
        took_ms = [ms for each in producers.took_ms.values() for ms in each]
        figures = {"rows": rows, "seconds": round(took_s, 1), "commits": len(took_ms), "p99_ms": round(p99(took_ms))}
        report(" ".join(f"{key}={value}" for key, value in (figures | _figures(watch.observed)).items()))
        # The `ordered` producer must never wait for the relay's rows, so its latency is the plain commit latency.
        return find_violations(watch.observed, commit_ms=max(producers.took_ms["ordered"]))

    return violated_bounds


async def test_deliberately_injected_lock_and_notify_are_detected(violated_bounds):
    messages = "\n".join(await violated_bounds(NEGATIVE_CONTROL))
    assert "of relay planted" in messages
    assert "commit of a change" in messages


@pytest.mark.parametrize("name", ACTIVITIES)
async def test_relay_activity_blocks_producers_only_within_the_documented_bounds(name, violated_bounds):
    assert await violated_bounds(ACTIVITIES[name]) == []


async def _prepare(outbox: Outbox, activity: Activity, url: str, products: int) -> None:
    destination = {"url": url, "topics": ["order.*", "product.*"]}
    outbox.installation.configure({"billing": destination})
    await outbox.installation.succeed("sync")
    if activity is ACTIVITIES["backfill"]:
        outbox.installation.configure({"billing": destination, "archive": destination})
    settings = "SELECT set_config('shop.url', %s, false), set_config('shop.products', %s, false)"
    await outbox.connection.execute(settings, (url, str(products)))
    await outbox.connection.execute(_SHOP)
    await activity.prepare(outbox)
    await outbox.connection.execute("VACUUM ANALYZE outbox.job")


async def _run(outbox: Outbox, activity: Activity, watch: Monitor, producers: Producers) -> float:
    """Runs the activity and returns its duration in seconds. The monitor also covers replica startup."""
    async with asyncio.TaskGroup() as group:
        group.create_task(watch.run())
        producing = group.create_task(producers.run())
        replica = await outbox.installation.spawn()
        await outbox.until("SELECT EXISTS (SELECT FROM outbox.replica)")
        began_s = time.monotonic()
        await activity.run(outbox)
        took_s = time.monotonic() - began_s
        producers.stop()
        await producing
        watch.stop()
    assert await replica.stop() == 0, outbox.installation.log_tails()
    return took_s


def _figures(observed: Observations) -> dict[str, Any]:
    waits_ms: defaultdict[str, list[float]] = defaultdict(list)
    for wait, each in observed.logged_ms.items():
        waits_ms[bound_name(wait) or "forbidden"] += each
    return {
        "samples": observed.samples,
        "waits": {bound: [len(each), round(max(each))] for bound, each in sorted(waits_ms.items())},
        "notify_share": round((observed.notify_in_change + observed.notify_in_trigger) / observed.samples, 3),
        "connections": observed.connections,
        "oldest_s": round(observed.oldest_s, 2),
        "wal_mb": round(observed.wal_bytes / 1e6, 1),
        "temporary_mb": round(observed.temporary_bytes / 1e6, 1),
    }
