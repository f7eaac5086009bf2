"""The retention loop (`Pruner`), which deletes old jobs in batches."""

import random
from collections.abc import Callable

import psycopg
import pytest

from relay.config.sections import RetentionSection
from relay.database.connection.pool import Database
from relay.maintenance import deletion
from relay.maintenance import retention as retention_module
from relay.maintenance.retention import Pruner
from relay.model.destination import Destination, DestinationRetention
from relay.model.served import ServedDestinations
from tests.support.queries import Connection

OLD = """
INSERT INTO outbox.job (destination, topic, payload, entity_key, status, holds_lane, finished_at)
SELECT 'a', 't', '{}', CASE %(status)s WHEN 'dead' THEN 'e' || n END, %(status)s, %(status)s = 'dead',
       now() - n * interval '1 h'
  FROM generate_series(1, %(count)s) AS n
"""
SWEEP_S = 100.0


def retainer(
    connections: Database, *, dead_s: float | None = None, wake: Callable[[str], None] = lambda _: None
) -> Pruner:
    """Returns a pruner that deletes finished jobs of any age in batches of three."""
    retention = RetentionSection(done_s=0.0, dead_s=dead_s, batch=3, sweep_s=SWEEP_S)
    return Pruner(connections, ServedDestinations(), lambda: retention, wake=wake, rng=random.Random(1))


async def left(connection: Connection) -> list[int]:
    """Returns the ids of the remaining jobs. In these tests, a higher id means an older job."""
    return [row[0] for row in await (await connection.execute("SELECT id FROM outbox.job ORDER BY id")).fetchall()]


async def test_pruner_runs_again_soon_after_a_full_batch(connections: Database, connection: Connection) -> None:
    await connection.execute(OLD, {"status": "done", "count": 5})
    retaining = retainer(connections)
    assert await retaining.step() < 0.5 * SWEEP_S
    assert await left(connection) == [1, 2]
    assert await retaining.step() >= 0.8 * SWEEP_S
    assert await left(connection) == []


async def test_destination_can_have_a_shorter_retention_than_the_default(
    connections: Database, connection: Connection
) -> None:
    await connection.execute(OLD, {"status": "done", "count": 5})
    await connection.execute("UPDATE outbox.job SET destination = 'b' WHERE id IN (2, 4)")
    short = Destination("b", "https://b.example", retention=DestinationRetention(done_s=2.5 * 3600))
    ages = RetentionSection(done_s=4.5 * 3600, batch=2, sweep_s=SWEEP_S)
    retaining = Pruner(
        connections, ServedDestinations([short]), lambda: ages, wake=lambda _: None, rng=random.Random(1)
    )
    assert await retaining.step() < 0.5 * SWEEP_S
    await retaining.step()
    assert await left(connection) == [1, 2, 3]


async def test_changed_retention_settings_apply_to_the_next_step(connections: Database, connection: Connection) -> None:
    await connection.execute(OLD, {"status": "done", "count": 5})
    served, ages = ServedDestinations(), RetentionSection(done_s=4.5 * 3600)
    retaining = Pruner(connections, served, lambda: ages, wake=lambda _: None, rng=random.Random(1))
    await retaining.step()
    ages = RetentionSection(done_s=3.5 * 3600)
    await retaining.step()
    assert await left(connection) == [1, 2, 3]
    served.replace([Destination("a", "https://a.example", retention=DestinationRetention(done_s=1.5 * 3600))])
    await retaining.step()
    assert await left(connection) == [1]


async def test_pruner_pauses_longer_if_nothing_was_deleted(connections: Database, connection: Connection) -> None:
    retaining = retainer(connections)
    await connection.execute(OLD, {"status": "done", "count": 1})
    assert await retaining.step() <= 1.2 * SWEEP_S
    assert await retaining.step() >= 9 * SWEEP_S


@pytest.mark.parametrize("restart_s", [600.0, 0.0])
async def test_job_skipped_because_it_was_locked_is_deleted_once_the_scan_restarts(
    connections: Database, connection: Connection, database: str, monkeypatch: pytest.MonkeyPatch, restart_s: float
) -> None:
    monkeypatch.setattr(retention_module, "_RESTART_S", restart_s)
    await connection.execute(OLD, {"status": "done", "count": 5})
    retaining = retainer(connections)
    async with await psycopg.AsyncConnection.connect(database) as other:
        await other.execute("SELECT FROM outbox.job WHERE id = 5 FOR UPDATE")
        await retaining.step()
        assert await left(connection) == [1, 5]
    await retaining.step()
    assert await left(connection) == ([] if restart_s == 0.0 else [5])


async def test_deleting_old_dead_letters_is_logged_and_wakes_their_destination(
    connections: Database, connection: Connection, caplog: pytest.LogCaptureFixture
) -> None:
    await connection.execute(OLD, {"status": "dead", "count": 5})
    woken: list[str] = []
    retaining = retainer(connections, dead_s=2.5 * 3600, wake=woken.append)
    assert await retaining.step() < 0.5 * SWEEP_S
    await retaining.step()
    assert await left(connection) == [1, 2]
    [logged] = [record for record in caplog.records if record.getMessage() == "dead_letters_deleted"]
    assert logged.__dict__["fields"]["jobs"] == 3
    assert woken == ["a"]


async def test_dead_letters_are_kept_if_dead_s_is_not_set(connections: Database, connection: Connection) -> None:
    await connection.execute(OLD, {"status": "dead", "count": 5})
    await retainer(connections).step()
    assert len(await left(connection)) == 5


async def test_jobs_are_deleted_oldest_first_across_batches(connections: Database, connection: Connection) -> None:
    await connection.execute(OLD, {"status": "done", "count": 8})
    retaining = retainer(connections)
    for remaining in ([1, 2, 3, 4, 5], [1, 2], []):
        await retaining.step()
        assert await left(connection) == remaining


@pytest.mark.parametrize(("serves_endpoints", "spared"), [(True, [1]), (False, [1, 5])])
async def test_dead_letters_of_destinations_served_by_another_deployment_are_kept(
    connections: Database, connection: Connection, *, serves_endpoints: bool, spared: list[int]
) -> None:
    await connection.execute(OLD, {"status": "dead", "count": 5})
    await connection.execute(
        "UPDATE outbox.job SET destination = (ARRAY['foreign', 'own', 'retired', 'unregistered', 'ep.x'])[id];"
        "INSERT INTO outbox.destination (name, retired_at) VALUES ('foreign', NULL), ('own', NULL), ('retired', now())"
    )
    served, ages = ServedDestinations([Destination("own", "https://own.example")]), RetentionSection(dead_s=1)
    await Pruner(
        connections, served, lambda: ages, wake=lambda _: None, rng=random.Random(1), serves_endpoints=serves_endpoints
    ).step()
    assert await left(connection) == spared


async def test_pruner_scans_past_another_deployments_dead_letters_in_batches(
    connections: Database, connection: Connection, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(deletion, "MAX_SKIPPED_DEAD", 1)
    monkeypatch.setattr(retention_module, "_RESTART_S", 0.0)
    await connection.execute(OLD, {"status": "dead", "count": 10})
    await connection.execute(
        "INSERT INTO outbox.destination (name) VALUES ('a'); UPDATE outbox.job SET destination = 'b' WHERE id IN (1, 6)"
    )
    retaining = retainer(connections, dead_s=1)
    for remaining in (10, 9, 8, 8):
        await retaining.step()
        assert len(await left(connection)) == remaining
    await connection.execute("UPDATE outbox.destination SET retired_at = now()")
    await retaining.step()
    assert await left(connection) == [2, 3, 4, 5, 7]


async def test_dead_letter_is_kept_if_a_backfill_starts_between_selection_and_deletion(
    connections: Database, connection: Connection
) -> None:
    await connection.execute(OLD, {"status": "dead", "count": 1})
    [job], _ = await deletion.find_old_dead(connections, 1, configured=["a"], endpoints=False, limit=10)
    await connection.execute(
        "INSERT INTO outbox.backfill (destination, source, next_id, last_id) VALUES ('b', 'a', 10, 20)"
    )
    await deletion.delete_dead(connections, [job], 1)
    assert await left(connection) == [1]
