"""The full backlog count runs in batches, is shared between replicas, and is reused while no job changes."""

import random
from dataclasses import asdict, replace

import pytest

from relay.database.connection.pool import Database
from relay.database.statements import SQL
from relay.maintenance import counting
from relay.maintenance.counting import SharedCount
from relay.operator.status import full_count
from relay.operator.status.full_count import count_with_timeout
from tests.support.moves import move_jobs
from tests.support.queries import column, rows
from tests.support.waiting import eventually

_ADD = """
INSERT INTO outbox.job (destination, entity_key, status, holds_lane, attempts, claims, priority, created_at, run_at,
                        scheduled_at, finished_at, locked_by, locked_until, topic, payload)
SELECT j.destination, j.entity_key, j.status, j.status <> 'dead' OR (j.entity_key IS NOT NULL AND j.priority > 0),
       j.attempts, j.attempts + 1, j.priority, now() - j.hours * interval '1 h', t.at,
       CASE WHEN j.later AND j.attempts = 0 THEN t.at END, CASE j.status WHEN 'dead' THEN now() END,
       CASE j.status WHEN 'running' THEN 'r 1' END, CASE j.status WHEN 'running' THEN t.at END, 't', '{}'
  FROM unnest(%s::text[], %s::text[], %s::text[], %s::integer[], %s::integer[], %s::integer[], %s::boolean[])
       AS j (destination, entity_key, status, attempts, priority, hours, later)
 CROSS JOIN LATERAL (SELECT now() + CASE WHEN j.later THEN j.hours ELSE -j.hours END * interval '1 h') AS t (at)
"""


@pytest.fixture
async def pool(database):
    async with Database(database, name="relay first") as opened:
        yield opened


async def add(connection, jobs):
    """Inserts jobs with triggers disabled.

    Each job is a tuple of destination, entity key, status, attempts, priority, age in hours, and a flag that puts
    `run_at` that many hours into the future instead of the past.
    """
    async with connection.transaction():
        await connection.execute("SET LOCAL session_replication_role = replica")
        await connection.execute(_ADD, [list(values) for values in zip(*jobs, strict=True)])


def random_jobs(rng, *, at_rest=False):
    jobs, running = [], set()
    for hours in rng.sample(range(1, 1_000), 150):
        name, key = rng.choice(["a", "b", "ep.1", "ep.2", "z", None]), rng.choice([None, "long", "long", *"0123456789"])
        status = rng.choice(["pending", "pending", "blocked", "dead", *([] if at_rest else ["running"])])
        if name is None:
            status = "unrouted" if at_rest else rng.choice(["pending", "unrouted"])
        elif (status == "blocked" and key is None) or (status == "running" and key and (name, key) in running):
            status = "pending"
        running |= {(name, key)} if status == "running" else set()
        later = status == "pending" if at_rest else status != "blocked" and rng.random() < 0.5
        jobs.append((name, key, status, rng.choice([0, 0, 1, 2]), rng.randrange(4), hours, later))
    return jobs


def comparable(count):
    """Returns a count's results with times rounded to 10 minutes, so that two consecutive counts can be compared."""

    def rounded(value):
        if isinstance(value, dict):
            return {key: rounded(each) for key, each in value.items()}
        if isinstance(value, (list, tuple)):
            return sorted(map(rounded, value))
        return round(value / 600) if isinstance(value, float) else value

    counts = {name: replace(each, change_per_s=None, longest_change_per_s=None) for name, each in count.counts.items()}
    return count.complete, count.stranded, {name: rounded(asdict(each)) for name, each in counts.items()}


def without_ids(compared):
    *totals, counts = compared
    return totals, {
        name: {key: value for key, value in each.items() if not key.endswith(("_id", "_ids"))}
        for name, each in counts.items()
    }


async def refreshed(pool, for_s=60.0):
    shared = SharedCount(pool)
    await shared.refresh(every_s=0.0, for_s=for_s)
    return shared


@pytest.mark.parametrize(("seed", "step"), [(1, 1), (2, 2), (3, 7), (4, 20)])
async def test_batched_count_equals_a_single_batch_count_for_any_batch_size(pool, connection, monkeypatch, seed, step):
    monkeypatch.setattr(full_count, "BUSY_THRESHOLD", 3)
    rng = random.Random(seed)
    jobs = random_jobs(rng)
    await add(connection, jobs)
    in_order = await count_with_timeout(pool, None, max_jobs=1_000, timeout_s=60.0)
    # Recreate the same lanes with shuffled ids, by moving each lane's jobs into their original order.
    await connection.execute("DELETE FROM outbox.job")
    shuffled = rng.sample(jobs, len(jobs))
    await add(connection, shuffled)
    ids = dict(zip(shuffled, await column(connection, "SELECT id FROM outbox.job ORDER BY id"), strict=True))
    await move_jobs(connection, *(ids[job] for job in jobs if None not in job[:2]))
    whole = await count_with_timeout(pool, None, max_jobs=1_000, timeout_s=60.0)
    monkeypatch.setattr(full_count, "BATCH_SIZE", step)
    stepped = await count_with_timeout(pool, None, max_jobs=1_000, timeout_s=60.0)
    assert whole.jobs == 150
    assert comparable(stepped) == comparable(whole)
    assert without_ids(comparable(whole)) == without_ids(comparable(in_order))


@pytest.mark.parametrize("entity_key", [None, "one"])
async def test_truncated_count_covers_part_of_each_large_backlog(pool, connection, monkeypatch, entity_key):
    monkeypatch.setattr(full_count, "BATCH_SIZE", 10)
    await add(connection, [(name, entity_key, "pending", 0, 1, 1, False) for name in "amz" for _ in range(200)])
    count = await count_with_timeout(pool, None, max_jobs=300, timeout_s=60.0)
    assert not count.complete
    assert all(70 <= count.for_destination(name).due < 200 for name in "amz")


@pytest.mark.parametrize("step", [1, 100])
async def test_count_includes_destination_names_that_sort_after_z(pool, connection, monkeypatch, step):
    """`users` sorts after `z` in Estonian, and `aarhus` in Danish. The embedded server has neither collation."""
    monkeypatch.setattr(full_count, "BATCH_SIZE", step)
    names = ("a", "~")
    await add(
        connection, [(name, None, status, 0, 1, 1, False) for name in names for status in ["pending", "dead"] * 2]
    )
    count = await count_with_timeout(pool, None, max_jobs=1_000, timeout_s=60.0)
    assert [(count.for_destination(name).due, count.for_destination(name).dead) for name in names] == [(2, 2), (2, 2)]


async def test_second_replica_reads_a_count_in_progress_instead_of_starting_its_own(pool, connection, monkeypatch):
    monkeypatch.setattr(full_count, "BATCH_SIZE", 10)
    await add(connection, [("a", None, "pending", 0, 1, 1, False)] * 100)
    first = await refreshed(pool, for_s=0.0)
    second = await refreshed(pool)
    assert (second.is_counting, second.count.complete, second.count.for_destination("a").due >= 10) == (
        False,
        False,
        True,
    )
    await first.refresh(every_s=0.0, for_s=60.0)
    assert (first.count.complete, first.count.for_destination("a").due) == (True, 100)


@pytest.mark.parametrize(("before", "stays"), [(15, True), (5, False)])
async def test_previous_count_is_used_during_a_recount_unless_it_is_far_too_low(
    pool, connection, monkeypatch, before, stays
):
    monkeypatch.setattr(full_count, "BATCH_SIZE", 10)
    await add(connection, [("a", "e", "blocked", 0, 1, 1, False)] * before)
    await refreshed(pool)
    await add(connection, [("a", "e", "blocked", 0, 1, 1, False)] * 100)
    shared = await refreshed(pool, for_s=0.0)
    await shared.refresh(every_s=0.0, for_s=0.0)
    assert (shared.is_counting, shared.count.complete) == (True, stays)
    assert shared.count.for_destination("a").blocked == (before if stays else 20)


async def test_count_keeps_the_results_of_earlier_batches_when_a_batch_times_out(database, connection, monkeypatch):
    monkeypatch.setattr(full_count, "BATCH_SIZE", 10)
    await add(connection, [("a", None, "pending", 0, 1, 1, False)] * 100)
    async with Database(database, name="relay first") as pool:
        shared = await refreshed(pool, for_s=0.0)
        monkeypatch.setitem(SQL, "backlog_count", b"SELECT pg_cancel_backend(pg_backend_pid()), pg_sleep(60)")
        await shared.refresh(every_s=0.0, for_s=60.0)
    assert (shared.is_counting, shared.count.complete, shared.count.for_destination("a").due >= 10) == (
        False,
        False,
        True,
    )


@pytest.fixture
async def at_rest(pool, connection, monkeypatch):
    """Inserts jobs that are neither due nor running, and waits until the count is reused as unchanged."""
    monkeypatch.setattr(counting, "MIN_JOBS_TO_REUSE", 0)
    monkeypatch.setattr("relay.rules.diagnosis.backlog._PERIOD_FACTOR", 0)
    inserted = "SELECT pg_stat_get_tuples_inserted('outbox.job'::regclass)"
    before = await rows(connection, inserted)
    await add(connection, random_jobs(random.Random(5), at_rest=True))

    async def is_unchanged():
        return await rows(connection, inserted) >= [(before[0][0] + 150,)] and (await refreshed(pool)).is_unchanged

    await eventually(is_unchanged)


@pytest.mark.usefixtures("at_rest")
async def test_reused_count_adjusts_its_ages_for_the_elapsed_time(pool, connection):
    before = (await refreshed(pool)).count.for_destination("a")
    await connection.execute("UPDATE outbox.backlog SET counted_at = counted_at - interval '30 min'")
    after = (await refreshed(pool)).count.for_destination("a")
    assert after.late_s - before.late_s == pytest.approx(1_800, abs=300)
    assert after.retry_in_s - before.retry_in_s == pytest.approx(-1_800, abs=300)
    assert after.unfinished == before.unfinished


@pytest.mark.usefixtures("at_rest")
@pytest.mark.parametrize(
    "change",
    [
        "INSERT INTO outbox.job (destination, topic, payload) VALUES ('a', 't', '{}')",
        "UPDATE outbox.job SET run_at = now() WHERE status = 'pending' AND destination = 'a'",
    ],
    ids=["a new job", "by hand"],
)
async def test_inserting_or_updating_a_job_triggers_a_recount(pool, connection, change):
    await connection.execute(change)

    async def is_counted():
        await connection.execute("SELECT")  # a session flushes its statistics only between statements
        return (await refreshed(pool)).count.for_destination("a").due

    await eventually(is_counted)


@pytest.mark.usefixtures("at_rest")
async def test_scheduled_job_becoming_due_triggers_a_recount(pool, connection):
    count = (await refreshed(pool)).count
    [first_s] = await (
        await connection.execute("SELECT date_part('epoch', min(run_at)) FROM outbox.job WHERE status = 'pending'")
    ).fetchone()
    assert count.changes_at_s == pytest.approx(first_s, abs=0.001)
    await connection.execute(
        "UPDATE outbox.backlog SET counts = jsonb_set(counts, %s, to_jsonb(date_part('epoch', now())))",
        [["", "changes_at_s"]],
    )
    shared = await refreshed(pool)
    assert (shared.is_unchanged, shared.count.took_s > 0) == (False, True)


@pytest.mark.parametrize(("first", "is_ruled_out"), [("pending", True), ("running", True), ("blocked", False)])
async def test_count_rules_out_stranded_lanes_unless_a_lanes_first_job_is_blocked(
    pool, connection, first, is_ruled_out
):
    await add(connection, [("a", "e", status, 0, 1, 1, False) for status in (first, "blocked")])
    assert (await refreshed(pool)).rules_out_stranded() == is_ruled_out


async def test_count_stored_by_an_earlier_release_does_not_rule_out_stranded_lanes(pool, connection):
    await refreshed(pool)
    await connection.execute("UPDATE outbox.backlog SET counts = '{}', took_s = 100")
    assert not (await refreshed(pool)).rules_out_stranded()
