"""Discard rules: a claimed job is discarded by a fenced settle, and a waiting job under its lane's lock."""

import itertools
import math
import random
import time
from collections.abc import Awaitable, Callable
from dataclasses import replace

import psycopg
import pytest
from psycopg import sql

from relay.database.connection.pool import Database
from relay.discards.filtering import evaluate_filter
from relay.discards.store import DiscardStore, LaneRead
from relay.discards.supersede import Superseder
from relay.engine.settle.settler import Settler
from relay.model.delivery import Job, Settlement
from relay.model.destination import Destination
from relay.model.discard import Discard, DiscardedJob, DiscardReason
from relay.operator.bulk.dead_letters import DeadLetters
from relay.operator.bulk.route import Routed, route
from relay.operator.destinations.registry import Destinations
from relay.operator.jobs.selection import Selection
from relay.operator.jobs.single import Jobs as SingleJobs
from relay.operator.replay.backfill import Backfiller
from relay.operator.replay.replays import Replays
from relay.replay.replayer import Replayer
from relay.rules.matching.discard import check_expiry, check_filter, may_be_superseded
from relay.rules.matching.filter_syntax import parse_filter
from tests.support.engine.jobs import Jobs, claim, claim_ids, dead, done, retry
from tests.support.engine.store import Store
from tests.support.moves import move_jobs

PAST, LATER = sql.SQL("now() - interval '1 s'"), sql.SQL("now() + interval '1 d'")
OLD = sql.SQL("now() - interval '2 h'")
UNWANTED = '{"wanted": false}'
LATEST = Destination("a", "", latest_only=("t",), filter=parse_filter({"not": {"path": "$.wanted", "eq": False}}))
AGED = Destination("a", "", max_age_s=3_600)
REASONS = """
SELECT jsonb_object_agg(id, coalesce(superseded_by::text, discard_reason)) FROM outbox.job WHERE status = 'discarded'
"""


class Rules:
    """Wraps a `DiscardStore` and records the jobs that it reports as discarded."""

    def __init__(self, database: Database, jobs: Jobs) -> None:
        self.database, self._jobs = database, jobs
        self.reported: list[DiscardedJob] = []
        self.discards = DiscardStore(database, on_discarded=self.reported.extend)

    async def scan(self, destination: Destination, *, width: int = 3) -> None:
        """Scans all waiting jobs, in batches that are small enough to end in the middle of a lane."""
        async for _ in self.discards.scan(destination, batch_size=width):
            pass

    async def look(self, job: Job, *, width: int = 3) -> Discard | None:
        """Reads the lane's later jobs in batches. Returns the claimed job's discard, or None if it should be sent."""
        from_position = job.position + 1
        while from_position is not None:
            [(discard, from_position)] = await self.discards.look_ahead(
                LATEST, [LaneRead(job, from_position)], batch_size=width
            )
        return discard

    async def ended(self) -> dict[int, object]:
        """Maps each discarded job's id to the id of the job that superseded it, or otherwise to its discard reason."""
        found = await self._jobs.value(REASONS) or {}
        return {int(id_): int(why) if why and why.isdecimal() else why for id_, why in found.items()}


@pytest.fixture
async def rules(open_database: Callable[..., Awaitable[Database]], jobs: Jobs) -> Rules:
    """Applies discard rules using the relay's database role."""
    return Rules(await open_database("rules"), jobs)


def discarded(job: Job, reason: DiscardReason, by: int | None = None, *, chain: bool = False) -> Settlement:
    """Returns the settlement of a job that a rule discards."""
    discard = Discard(job.id, job.destination, job.entity_key, reason, by, AGED.max_age_s)
    return Settlement(job, "discarded", counts_as_attempt=False, chain=chain, discard=discard)


async def test_discarding_a_claimed_job_records_no_attempt_and_starts_the_next_job_in_the_lane(
    store: Store, jobs: Jobs
) -> None:
    first, second = await jobs.add_many(2, "e")
    [job] = await claim(store)
    settled = await store.settle([discarded(job, "filtered", chain=True)])
    row = await jobs.row(first)
    assert (row["status"], row["discard_reason"], row["attempts"], row["holds_lane"]) == (
        "discarded",
        "filtered",
        0,
        False,
    )
    assert await jobs.value("SELECT count(*) FROM outbox.attempt") == 0
    assert [each.id for each in settled.discarded] == [first]
    assert [each.id for each in settled.started] == [second]


async def test_settler_writes_discards_queued_together_with_other_outcomes(store: Store, jobs: Jobs) -> None:
    await jobs.add_many(3)
    first, second, third = await claim(store)
    settler = Settler(store, on_settled=lambda *_: None)
    for settlement in (done(first), discarded(second, "filtered"), retry(third)):
        settler.put(settlement)
    await settler.step()
    assert await jobs.statuses() == ["done", "discarded", "pending"]


async def test_discard_with_a_lost_lease_changes_nothing(store: Store, other: Store, jobs: Jobs) -> None:
    id_ = await jobs.add("e")
    [lost] = await claim(store)
    await jobs.forget(id_)
    await claim(other)
    settled = await store.settle([discarded(lost, "filtered")])
    assert (settled.tokens, settled.discarded, await jobs.replica(id_)) == (frozenset(), [], "second")


async def test_database_clock_decides_whether_a_claimed_job_has_expired(store: Store, jobs: Jobs) -> None:
    await jobs.add(expires_at=PAST)
    await jobs.add(created_at=OLD)
    early = await jobs.add(expires_at=LATER)
    settled = await store.settle([discarded(job, "expired") for job in await claim(store)])
    assert await jobs.statuses() == ["discarded", "discarded", "pending"]
    assert (settled.due, (await jobs.row(early))["attempts"]) == (["a"], 0)


async def test_claimed_job_is_released_if_its_superseding_job_was_canceled(
    store: Store, jobs: Jobs, rules: Rules
) -> None:
    first, second = await jobs.add_many(2, "e")
    [job] = await claim(store)
    await SingleJobs(rules.database, actor="ada").cancel(second, None)
    await store.settle([discarded(job, "superseded", second)])
    assert await claim_ids(store) == [first]


async def test_job_includes_its_expiry_whether_started_by_a_fast_claim_batch_claim_or_chaining(
    store: Store, jobs: Jobs
) -> None:
    for expires_at in (PAST, "-infinity", LATER, "infinity", None):
        await jobs.add("e", expires_at=expires_at)
    started, _ = await store.claim_fast("a", batch_size=4)
    await store.settle([done(started[0])])
    started += await claim(store)
    for _ in range(3):
        started += (await store.settle([done(started[-1], chain=True)])).started
    assert [bool(check_expiry(job, LATEST, time.monotonic())) for job in started] == [True, True, False, False, False]
    assert [job.expires_s for job in started[3:]] == [math.inf, math.inf]


async def test_expired_waiting_job_is_discarded_and_its_lane_advances(store: Store, jobs: Jobs, rules: Rules) -> None:
    in_backoff, behind_it = await jobs.add("backoff", expires_at=PAST), await jobs.add("backoff")
    await jobs.add("dead", expires_at=PAST)
    blocked = await jobs.add("dead", expires_at=PAST)
    await jobs.add("running", expires_at=PAST)
    failing, dying, _running = await claim(store)
    await store.settle([retry(failing), dead(dying, blocks=True)])
    await Destinations(rules.database).pause("b", "test")
    paused = await jobs.add(None, "b", expires_at=PAST)
    scheduled = await jobs.add(run_at=LATER, expires_at=PAST)
    await jobs.add(run_at=LATER, expires_at=LATER)
    assert not await rules.discards.check_expiry(batch_size=100)
    assert await rules.ended() == dict.fromkeys([in_backoff, blocked, paused, scheduled], "expired")
    assert {each.id for each in rules.reported} == set(await rules.ended())
    assert await claim_ids(store) == [behind_it]


async def test_job_that_expired_while_running_is_checked_again_later(store: Store, jobs: Jobs, rules: Rules) -> None:
    id_ = await jobs.add(expires_at=PAST)
    [job] = await claim(store)
    await rules.discards.check_expiry(batch_size=100)
    await store.settle([retry(job, 3_600)])
    await jobs.connection.execute("UPDATE outbox.expiry SET check_at = check_at - interval '30 s'")
    await rules.discards.check_expiry(batch_size=100)
    assert await rules.ended() == {id_: "expired"}


async def test_expiry_row_of_a_delivered_job_is_deleted_within_an_hour(store: Store, jobs: Jobs, rules: Rules) -> None:
    await jobs.add(expires_at="infinity")
    await store.settle([done(job) for job in await claim(store)])
    waiting = await jobs.add(expires_at=LATER)
    await jobs.connection.execute("UPDATE outbox.expiry SET check_at = check_at - interval '1 h'")
    await rules.discards.check_expiry(batch_size=100)
    assert await jobs.value("SELECT array_agg(job_id) FROM outbox.expiry") == [waiting]
    assert await rules.ended() == {}


async def test_max_age_discards_waiting_jobs_of_its_destination_that_are_too_old(
    store: Store, jobs: Jobs, rules: Rules
) -> None:
    in_backoff, behind_it = await jobs.add("e", created_at=OLD), await jobs.add("e")
    await store.settle([retry(job) for job in await claim(store)])
    old = [*await jobs.add_many(4, "f", created_at=OLD), *await jobs.add_many(4, created_at=OLD, priority=2)]
    await jobs.add_many(4, priority=0, run_at="10000-01-01")
    await jobs.add(created_at=OLD, run_at=LATER, scheduled_at=LATER)
    await jobs.add(None, "b", created_at=OLD)
    await rules.scan(AGED)
    assert await rules.ended() == dict.fromkeys([in_backoff, *old], "expired")
    assert await claim_ids(store) == [behind_it]


@pytest.mark.parametrize("role", ["plain", "hostile"], indirect=True)
async def test_latest_only_check_of_a_claimed_job_discards_outdated_jobs_in_several_batches(
    store: Store, jobs: Jobs, rules: Rules
) -> None:
    *outdated, newest = await jobs.add_many(20, "e")
    after = [await jobs.add("e", topic="note"), await jobs.add("e")]
    [job] = await claim(store)
    assert await rules.look(job) == Discard(job.id, "a", "e", "superseded", newest)
    assert set(await rules.ended()) == set(outdated[1:])
    assert await jobs.statuses(job.id, newest, *after) == ["running", "blocked", "blocked", "blocked"]


async def test_job_that_fails_the_filter_does_not_supersede_earlier_jobs(
    store: Store, jobs: Jobs, rules: Rules
) -> None:
    await jobs.add("e")
    wanted = await jobs.add("e")
    unwanted = await jobs.add_many(7, "e", payload=UNWANTED)
    [job] = await claim(store)
    assert (await rules.look(job, width=4)).superseded_by == wanted
    assert await rules.ended() == dict.fromkeys(unwanted, "filtered")


@pytest.mark.parametrize("successor", [{"run_at": LATER}, {"expires_at": LATER}, {"topic": "note"}], ids=list)
async def test_job_is_not_superseded_by_one_that_is_scheduled_can_expire_or_has_another_topic(
    store: Store, jobs: Jobs, rules: Rules, successor: dict[str, object]
) -> None:
    await jobs.add("e")
    await jobs.add("e", **successor)
    [job] = await claim(store)
    assert await rules.look(job) is None


async def test_background_scan_supersedes_waiting_jobs_but_not_running_or_unordered_jobs(
    store: Store, jobs: Jobs, rules: Rules
) -> None:
    in_backoff, newer = await jobs.add_many(2, "backoff")
    _running, outdated, newest = await jobs.add_many(3, "running")
    await store.settle([retry(job) for job in await claim(store) if job.id == in_backoff])
    await jobs.add_many(2, run_at=LATER)
    await rules.scan(LATEST)
    assert await rules.ended() == {in_backoff: newer, outdated: newest}
    assert await claim_ids(store) == [newer]


async def test_scan_supersedes_an_entitys_due_first_job_only_while_the_destination_is_paused(
    jobs: Jobs, rules: Rules
) -> None:
    first, second, third = await jobs.add_many(3, "e")
    await rules.scan(LATEST, width=100)
    assert await rules.ended() == {second: third}
    await Destinations(rules.database).pause("a", "test")
    await rules.scan(LATEST, width=100)
    assert await rules.ended() == {first: third, second: third}


@pytest.mark.long
async def test_locked_job_does_not_prevent_other_jobs_from_expiring(database: str, jobs: Jobs, rules: Rules) -> None:
    locked, free = await jobs.add("e", expires_at=PAST), await jobs.add("f", expires_at=PAST)
    async with await psycopg.AsyncConnection.connect(database) as person:
        await person.execute("SELECT FROM outbox.job WHERE id = %s FOR UPDATE", [locked])
        await rules.discards.check_expiry(batch_size=100)
    assert await rules.ended() == {free: "expired"}
    assert await jobs.value("SELECT count(*) FROM outbox.expiry WHERE job_id = %s", locked) == 1


async def test_discard_rules_do_not_apply_to_redriven_or_replayed_jobs(store: Store, jobs: Jobs, rules: Rules) -> None:
    both = replace(LATEST, max_age_s=AGED.max_age_s)
    ids = [await jobs.add(key, expires_at=PAST, created_at=OLD, payload=UNWANTED) for key in ("dead", "done")]
    dying, delivered = await claim(store)
    await store.settle([dead(dying, blocks=True), done(delivered)])
    newer = [await jobs.add(key) for key in ("dead", "done")]
    await Destinations(rules.database).pause("a", "test")

    await DeadLetters(rules.database, actor="ada").redrive(Selection(ids=(dying.id,)))
    replays, selection = Replays(rules.database), Selection(destination="a")
    await replays.start(await replays.plan(selection), selection, rate_per_s=1_000, why=None)
    replayer = Replayer(rules.database)
    while await jobs.statuses(delivered.id) == ["done"]:
        await replayer.step()
    await rules.discards.check_expiry(batch_size=100)
    await rules.scan(both)
    assert await jobs.statuses(*ids, *newer) == ["pending"] * 4

    await Destinations(rules.database).resume("a")
    await jobs.change(delivered.id, "run_at = now()")
    claimed = await claim(store)
    assert [job.id for job in claimed] == ids
    assert not any(check_expiry(j, both, 1e18) or check_filter(j, both) or may_be_superseded(j, both) for j in claimed)


async def test_filter_evaluation_returns_a_result_per_job_with_a_tiny_batch_byte_limit(
    jobs: Jobs, rules: Rules, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("relay.discards.filtering._MAX_BATCH_BYTES", 1)
    ids = [await jobs.add(), 404, await jobs.add(payload=UNWANTED), await jobs.add(body=b"x", content_type="a/b")]
    assert list((await evaluate_filter(rules.database, LATEST.filter, ids)).values()) == [True, None, False, None]


async def test_routed_copies_inherit_expires_at_and_expire(jobs: Jobs, rules: Rules) -> None:
    await jobs.add(None, None, expires_at=PAST)
    await rules.discards.check_expiry(batch_size=100)
    assert await jobs.statuses() == ["unrouted"]
    subscribers = [Destination(name, "", topics=("t",)) for name in "ab"]
    await Destinations(rules.database).sync(subscribers, generation=0, retire=[])
    await route(rules.database, Routed(dry_run=False), actor="ada", topic=None, why=None)
    await jobs.connection.execute("SELECT outbox.enqueue_ordered('t', 'e', '{}', expires_at => '2020-01-01')")
    await rules.discards.check_expiry(batch_size=100)
    assert await rules.ended() == dict.fromkeys([1, 2, 3, 4], "expired")


@pytest.mark.parametrize("registered", [False, True], ids=["a new destination", "a merge"])
async def test_backfill_preserves_expires_at_and_counts_jobs_discarded_by_a_rule(
    jobs: Jobs, rules: Rules, *, registered: bool
) -> None:
    registry, new = Destinations(rules.database), Destination("new", "", topics=("t",))
    await registry.sync([Destination("a", "", topics=("t",))], generation=0, retire=[])
    await jobs.add("e", expires_at=PAST)
    await jobs.add("e", expires_at=PAST, topic="unsubscribed")
    await jobs.add("e", expires_at="2222-02-02Z")
    await SingleJobs(rules.database, actor="ada").cancel(await jobs.add("e"), None)
    await jobs.connection.execute("UPDATE outbox.job SET routed = true")
    await rules.discards.check_expiry(batch_size=100)
    if registered:
        await registry.sync([new], generation=0, retire=[])
    backfiller = Backfiller(rules.database, actor="ada", report=lambda _: None)
    ended = await backfiller.run(new, Selection(destination="a"), generation=0, why=None)
    assert (ended.copied, ended.lacking) == (1, 1)
    assert await jobs.value("SELECT expires_at = '2222-02-02Z' FROM outbox.job WHERE destination = 'new'")


async def test_scan_discards_no_jobs_of_a_destination_during_its_backfill(jobs: Jobs, rules: Rules) -> None:
    id_ = await jobs.add("e", created_at=OLD)
    await jobs.connection.execute(
        "INSERT INTO outbox.backfill (destination, source, next_id, last_id) VALUES ('a', 'm', 0, 0)"
    )
    await rules.scan(AGED)
    assert await rules.ended() == {}
    await jobs.connection.execute("UPDATE outbox.backfill SET ended_at = now()")
    await rules.scan(AGED)
    assert await rules.ended() == {id_: "expired"}


async def test_settle_rejects_discards_mixed_with_other_outcomes_and_writes_nothing(store: Store, jobs: Jobs) -> None:
    await jobs.connection.execute(
        "INSERT INTO outbox.job (destination, topic, payload) VALUES ('a', 't', '1'), ('a', 't', '2')"
    )
    first, second = await claim(store)
    discarded = Settlement(first, "discarded", counts_as_attempt=False, discard=Discard(first.id, "a", None, "expired"))
    with pytest.raises(ValueError, match="cannot write discards together with other outcomes"):
        await store.settle([discarded, done(second)])
    assert await jobs.value("SELECT count(*) FROM outbox.job WHERE status = 'running'") == 2


async def test_latest_only_check_does_not_wait_for_locked_jobs(
    store: Store, jobs: Jobs, rules: Rules, database: str
) -> None:
    first, *later = await jobs.add_many(6, "e")
    [job] = await claim(store)
    async with await psycopg.AsyncConnection.connect(database) as locker:
        await locker.execute("SELECT FROM outbox.job WHERE id = ANY (%s) FOR UPDATE", [later])
        discard = await rules.look(job, width=1)
    assert discard is not None
    assert (discard.id, discard.reason) == (first, "superseded")


async def test_latest_only_check_handles_entities_beyond_its_batch_limit_in_the_next_batch(
    store: Store, jobs: Jobs, rules: Rules, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("relay.discards.supersede._LANES_PER_BATCH", 2)
    lanes = [await jobs.add_many(2, key) for key in "efg"]
    seen: list[tuple[int, DiscardReason | None]] = []
    superseder = Superseder(rules.discards, on_checked=lambda job, found: seen.append((job.id, found and found.reason)))
    for job in await claim(store):
        superseder.put(job, LATEST)
    assert [await superseder.step(), await superseder.step()] == [0.0, math.inf]
    assert seen == [(older, "superseded") for older, _ in lanes]


async def shuffled_lane(jobs, rng, entity_key, topics):
    """Inserts a job per topic, and moves many of them. Returns (id, topic) pairs in delivery order."""
    ids = []
    for topic in topics:
        ids.append(await jobs.add(entity_key, topic=topic))
        if rng.random() < 0.3:
            await move_jobs(jobs.connection, *rng.sample(ids, rng.randint(1, len(ids))))
    order = "SELECT array_agg(id ORDER BY outbox.position_of(j)) FROM outbox.job j WHERE entity_key = %s"
    return [(id_, topics[ids.index(id_)]) for id_ in await jobs.value(order, entity_key)]


@pytest.mark.parametrize("seed", range(6))
async def test_scan_supersedes_moved_jobs_only_by_their_successors(jobs, rules, seed):
    rng = random.Random(seed)
    lanes = [await shuffled_lane(jobs, rng, key, rng.choices("tttu", k=12)) for key in "ef"]
    outdated = {id_ for lane in lanes for (id_, a), (_, b) in itertools.pairwise(lane[1:]) if a == b == "t"}
    await rules.scan(LATEST, width=rng.choice([2, 3, 5]))
    assert (await rules.ended()).keys() <= outdated
    await rules.scan(LATEST, width=100)
    assert (await rules.ended()).keys() == outdated


@pytest.mark.parametrize("seed", range(4))
async def test_scan_in_small_batches_reaches_every_moved_job(jobs, rules, seed):
    rng = random.Random(seed)
    for key in "efg":
        await shuffled_lane(jobs, rng, key, "t" * 8)
    await jobs.value("UPDATE outbox.job SET created_at = now() - interval '2 h' RETURNING id")
    await rules.scan(AGED, width=2 + seed)
    assert await jobs.count("discarded") == 24


@pytest.mark.parametrize("seed", range(4))
async def test_latest_only_check_keeps_the_job_with_the_last_position(store, jobs, rules, seed):
    first, *middle, last = [id_ for id_, _ in await shuffled_lane(jobs, random.Random(seed), "e", "t" * 12)]
    [job] = await claim(store)
    assert (job.id, (await rules.look(job)).superseded_by) == (first, last)
    assert (await rules.ended()).keys() == {*middle}
