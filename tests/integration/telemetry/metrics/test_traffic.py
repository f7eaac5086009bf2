"""The `outbox.traffic` table, which sums the deliveries of all replicas and must stay small."""

import random
from contextlib import closing

import pytest

from relay.database.clock import DatabaseClock
from relay.database.connection.pool import Database
from relay.maintenance.gauges import Sampler
from relay.operator.status.snapshot import load_status
from relay.operator.status.traffic import load_traffic, percentile
from relay.telemetry.counters import ATTEMPT_BUCKETS_S, Counters
from tests.support.engine.plan import Planner, indexes, seq_scanned_tables
from tests.support.queries import Connection


def attempts(tally: Counters, delivered: int, failed: int, duration_s: float) -> None:
    """Adds successful and failed attempts to the counters of the `billing` destination."""
    counts = tally.by_destination["billing"]
    counts.delivered += delivered
    counts.failed["status"] += failed
    for _ in range(delivered + failed):
        counts.attempt_s.add(duration_s)


async def test_traffic_sums_the_deliveries_of_all_replicas(database: str, connection: Connection) -> None:
    await connection.execute("INSERT INTO outbox.destination (name) VALUES ('billing')")
    await connection.execute("INSERT INTO outbox.job (destination, topic, payload) VALUES ('billing', 'a', '{}')")
    async with Database(database, name="relay") as pool:
        tallies = [Counters(["billing", "idle"]) for _ in range(2)]
        samplers = [
            Sampler(pool, tally, locked_by="first", clock=DatabaseClock(), every_s=lambda: 3600.0, rng=random.Random(1))
            for tally in tallies
        ]
        for duration_s in (0.02, 0.02, 3.0):
            attempts(tallies[0], 20, 0, duration_s)
            attempts(tallies[1], 10, 2, duration_s)
            for each in samplers:
                await each.step()
        for each in samplers:
            await each.step()
        for period, steps in (("1h", 60), ("24h", 24), ("7d", 168)):
            found = await load_traffic(pool, period, "billing")
            assert len(found) == steps
            assert sum(each.delivered for each in found) == 90
            assert sum(each.failed for each in found) == 6
            # The only sample was taken before the job could be delivered.
            assert max(each.backlog for each in found) == 1
        assert sum(each.delivered for each in await load_traffic(pool, "1h", "idle")) == 0
        [billing] = (await load_status(pool, 1)).destinations
    assert billing.last_hour is not None
    assert billing.last_hour == billing.last_5_min
    assert (billing.last_hour.attempts, billing.last_hour.success_ratio) == (96, 90 / 96)
    assert billing.last_hour.p50_s is not None
    assert billing.last_hour.p99_s is not None
    assert billing.last_hour.p50_s < 0.025
    assert billing.last_hour.p99_s > 2.5
    rows = await (await connection.execute("SELECT DISTINCT destination FROM outbox.traffic")).fetchall()
    assert rows == [("billing",)], "an idle destination costs nothing"


async def test_week_of_traffic_for_50_destinations_takes_less_than_10_mb(connection: Connection) -> None:
    # Write each row six times, like a replica that updates a per-minute row every 10 s.
    for _ in range(6):
        await connection.execute(
            """
            INSERT INTO outbox.traffic AS t (step, at, destination, delivered, durations)
            SELECT step, date_trunc(step, now(), 'UTC') - n * ('1 ' || step)::interval, 'destination-' || d, 1000,
                   array_fill(1000, '{14}')
              FROM (VALUES ('minute', 120), ('hour', 192)) AS s (step, steps), generate_series(1, 50) d,
                   generate_series(1, s.steps) n
                ON CONFLICT (step, at, destination) DO UPDATE SET delivered = t.delivered + 1
            """
        )
        await connection.execute("VACUUM outbox.traffic")
    cursor = await connection.execute("SELECT pg_total_relation_size('outbox.traffic')")
    assert (await cursor.fetchone() or [0])[0] < 10_000_000


async def test_sampling_deletes_old_traffic_rows(database: str, connection: Connection) -> None:
    await connection.execute(
        "INSERT INTO outbox.traffic (step, at, destination) SELECT step, now() - age::interval, 'a'"
        " FROM (VALUES ('minute', '1 h'), ('minute', '3 h'), ('hour', '7 d'), ('hour', '9 d')) AS t (step, age)"
    )
    async with Database(database, name="relay") as pool:
        await Sampler(
            pool, Counters([]), locked_by="a", clock=DatabaseClock(), every_s=lambda: 0.0, rng=random.Random(1)
        ).step()
    left = await connection.execute("SELECT step, at > now() - interval '8 d' FROM outbox.traffic ORDER BY at")
    assert await left.fetchall() == [("hour", True), ("minute", True)]


@pytest.mark.parametrize(
    ("statement", "parameters"),
    [
        ("traffic", {"step": "minute", "steps": 60, "destination": None}),
        ("traffic", {"step": "hour", "steps": 168, "destination": "billing"}),
        ("traffic_recent", {}),
        ("sample_write", {"locked_by": "a", "gauges": "[]", "mark": None}),
    ],
)
def test_traffic_statements_use_the_primary_key_index(
    migrated: str, statement: str, parameters: dict[str, object]
) -> None:
    with closing(Planner(migrated)) as planner, planner.use_statistics("analysed"):
        plan = planner.explain(statement, parameters, "generic")
    # A sequential scan of outbox.sample is fine, because that table has only one row.
    assert (seq_scanned_tables(plan) - {"sample"}, "traffic_pkey" in indexes(plan)) == (set(), True)


@pytest.mark.parametrize(("share", "low", "high"), [(0.5, 0.01, 0.025), (0.95, 2.5, 5.0)])
def test_percentile_falls_in_the_correct_bucket(share: float, low: float, high: float) -> None:
    buckets = [0] * (len(ATTEMPT_BUCKETS_S) + 1)
    buckets[2], buckets[9] = 90, 10
    assert low < (percentile(buckets, share) or 0.0) <= high


def test_percentile_above_all_buckets_is_the_last_bucket_bound() -> None:
    assert percentile([None] * len(ATTEMPT_BUCKETS_S) + [1], 0.95) == 30.0
    assert percentile([None] * 14, 0.5) is None
