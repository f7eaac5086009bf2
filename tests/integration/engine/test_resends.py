"""A resent job is followed by its entity's later delivered jobs, so that the newest job arrives last."""

import pytest

from relay.engine.resend import store as resends
from relay.errors import RelayError
from relay.maintenance.deletion import prune_jobs
from relay.model.delivery import AttemptError, ErrorClass, Settlement
from relay.operator.bulk.cancellation import WaitingJobs
from relay.operator.bulk.dead_letters import DeadLetters
from relay.operator.bulk.erasure import Erasure
from relay.operator.jobs.selection import Selection
from tests.support.engine.jobs import claim, dead, done, retry
from tests.support.moves import move_jobs


async def deliver(store):
    """Delivers jobs until none is due, and returns their ids in delivery order."""
    delivered = []
    while claimed := await claim(store):
        delivered += [job.id for job in claimed]
        await store.settle([done(job) for job in claimed])
    return delivered


async def resend(store, *ids, exact=False):
    async with store.database.transaction() as transaction:
        plans = await resends.plan(transaction, ids, exact=exact)
        await resends.start(transaction, plans, exact=exact, actor="ada", why=None)
    return plans


async def stop(store, job_id, *, force=False):
    return await resends.stop(store.database, "a", [(job_id, "e")], force=force, actor="ada", why=None)


async def respond(store, status):
    [job] = await claim(store)
    failure = AttemptError(ErrorClass.STATUS, f"HTTP {status}", 0.1, status)
    return await store.settle([Settlement(job, "pending", failure=failure)])


@pytest.fixture
async def ids(store, jobs):
    """Three delivered jobs of the entity `e`, in delivery order. Two have moved, so their ids descend."""
    third, second, first = await jobs.add_many(3, "e")
    await move_jobs(jobs.connection, second, third)
    assert await deliver(store) == [first, second, third]
    return [first, second, third]


async def test_later_jobs_follow_once_and_precede_new_jobs(store, jobs, ids):
    new = await jobs.add("e")
    [plan] = await resend(store, ids[1])
    assert (plan.jobs, plan.later) == (2, 1)
    assert await deliver(store) == [*ids[1:], new]


@pytest.mark.parametrize("dry_run", [False, True])
async def test_bulk_cancel_leaves_the_later_jobs_of_a_resend(store, jobs, ids, dry_run):
    await jobs.add("other")
    await resend(store, ids[0])
    report = await WaitingJobs(store.database, actor="ada").cancel(Selection(destination="a"), dry_run=dry_run)
    assert (report.changed, report.refused) == (1, 3)
    assert [job_id for job_id in await deliver(store) if job_id in ids] == ids


async def test_exact_resend_sends_only_the_selection(store, ids):
    await resend(store, ids[0], exact=True)
    assert await deliver(store) == ids[:1]


async def test_other_destinations_jobs_do_not_follow(store, jobs, ids):
    await jobs.add("e", destination="b")
    await store.settle([done(job) for job in await claim(store, "b")])
    await resend(store, ids[2])
    assert await deliver(store) == ids[2:]
    assert await claim(store, "b") == []


async def test_job_in_flight_at_the_start_follows_even_if_retention_runs(store, jobs, ids):
    new = await jobs.add("e")
    [running] = await claim(store)
    await resend(store, ids[0])
    await store.settle([done(running)])
    await prune_jobs(store.database, 0.0, limit=10)
    assert await deliver(store) == [*ids, new]


async def test_settles_requeue_the_jobs_beyond_the_cap(store, ids, monkeypatch):
    monkeypatch.setattr("relay.engine.resend.store._MAX_JOBS_PER_ENTITY", 1)
    monkeypatch.setattr("relay.engine.resend.follow._MAX_JOBS", 1)
    await resend(store, ids[0])
    assert await deliver(store) == ids


async def test_retention_keeps_the_follower_of_a_resend_that_a_moved_job_hides(store, jobs):
    new, old, running = await jobs.add_many(3, "e")
    await move_jobs(jobs.connection, new)
    await store.settle([done(job) for job in await claim(store)])
    [in_flight] = await claim(store)
    await resend(store, old)
    await store.settle([done(in_flight)])
    await prune_jobs(store.database, 0.0, limit=10)
    assert await deliver(store) == [old, running, new]


async def test_retention_does_not_wait_for_a_moved_job_that_is_not_resent(store, jobs, ids):
    await resend(store, ids[0])
    await deliver(store)
    waiting, _ = await jobs.add_many(2, "e")
    await move_jobs(jobs.connection, waiting)
    await store.settle([done(job) for job in await claim(store)])
    assert (await prune_jobs(store.database, 0.0, limit=10)).rows == 4


async def test_stop_finds_the_running_job_beyond_the_cap_by_id(store, ids, monkeypatch):
    await resend(store, ids[0])
    await claim(store)
    monkeypatch.setattr("relay.engine.resend.store._MAX_JOBS_PER_ENTITY", 1)
    assert (await stop(store, ids[2])).stopped == 0


async def test_entity_continues_past_a_job_that_dies(store, ids):
    await resend(store, ids[0])
    await store.settle([dead(job, blocks=False) for job in await claim(store)])
    assert await deliver(store) == ids[1:]


async def test_later_job_that_died_in_an_earlier_resend_follows(store, ids):
    await resend(store, ids[2])
    await store.settle([dead(job, blocks=False) for job in await claim(store)])
    await resend(store, ids[1])
    assert await deliver(store) == ids[1:]


async def test_unsubscribed_topic_is_left_out(store, jobs, ids):
    await jobs.connection.execute("UPDATE outbox.job SET routed = true WHERE id = %s", [ids[1]])
    [plan] = await resend(store, *ids[:2])
    assert plan.unsubscribed == 1
    assert await deliver(store) == [ids[0], ids[2]]


@pytest.mark.parametrize("one_by_one", [False, True])
async def test_job_is_skipped_if_a_later_job_was_erased(store, ids, one_by_one):
    for erased in [(ids[2],), (ids[1],)] if one_by_one else [tuple(ids[1:])]:
        await Erasure(store.database, actor="ada").erase(Selection(ids=erased), discard=False, why=None)
    [plan] = await resend(store, ids[0])
    assert (plan.skipped, await deliver(store)) == (1, [])


async def test_job_is_skipped_if_it_outlived_a_later_job(store, ids):
    await resend(store, ids[0], exact=True)
    await deliver(store)
    await prune_jobs(store.database, 0.0, limit=1)
    [plan] = await resend(store, ids[0], ids[2])
    assert (plan.skipped, await deliver(store)) == (1, ids[2:])


async def test_resent_jobs_can_be_resent_after_retention_deletes_earlier_ones(store, ids):
    await resend(store, ids[0])
    await deliver(store)
    await prune_jobs(store.database, 0.0, limit=1)
    await resend(store, ids[1])
    assert await deliver(store) == ids[1:]


async def test_stop_restores_an_entity_that_has_not_begun(store, jobs, ids):
    await resend(store, ids[0])
    await respond(store, 409)
    assert await stop(store, ids[0]) == (3, 0, 0)
    assert await jobs.statuses() == ["done"] * 3


@pytest.mark.parametrize("outcome", [done, retry])
async def test_stop_finishes_an_entity_whose_request_may_have_arrived(store, ids, outcome):
    await resend(store, ids[0])
    await store.settle([outcome(job) for job in await claim(store)])
    assert await stop(store, ids[2]) == (0, 2 if outcome is done else 3, 0)


async def test_first_409_after_a_stop_ends_a_job(store, ids):
    await resend(store, ids[0])
    await store.settle([done(job) for job in await claim(store)])
    await stop(store, ids[1])
    assert [(await respond(store, 409)).refused for _ in range(2)] == [{ids[1]}, {ids[2]}]


async def test_nothing_follows_a_running_job_after_a_forced_stop(store, ids):
    await resend(store, ids[0])
    [running] = await claim(store)
    assert await stop(store, ids[0], force=True) == (2, 0, 1)
    await store.settle([done(running)])
    assert await deliver(store) == []


async def test_only_an_exact_resend_works_without_the_entity_index(store, jobs, ids):
    await jobs.connection.execute("DROP INDEX outbox.job_entity")
    with pytest.raises(RelayError, match=r"job_entity.*relay migrate"):
        await resend(store, ids[0])
    await resend(store, ids[0], exact=True)
    assert await deliver(store) == ids[:1]


@pytest.mark.parametrize(("choice", "sent"), [({}, 0), ({"with_later": True}, 3), ({"force": True}, 1)])
async def test_redrive_of_a_delivered_job_with_later_jobs_needs_a_choice(store, ids, choice, sent):
    report = await DeadLetters(store.database, actor="ada").redrive(Selection(ids=(ids[0],)), **choice)
    assert (report.changed, report.refused, await deliver(store)) == (sent, not sent, ids[:sent])


async def test_redrive_of_the_newest_delivered_job_needs_no_choice(store, ids):
    await DeadLetters(store.database, actor="ada").redrive(Selection(ids=(ids[2],)))
    assert await deliver(store) == ids[2:]


async def test_nothing_follows_a_forced_redrive_of_a_job_that_died_in_a_resend(store, ids):
    await resend(store, ids[0])
    await store.settle([dead(job, blocks=False) for job in await claim(store)])
    await deliver(store)
    await DeadLetters(store.database, actor="ada").redrive(Selection(ids=(ids[0],)), force=True)
    assert await deliver(store) == ids[:1]


async def test_dead_letter_does_not_overtake_a_newer_job_that_was_erased(store, jobs):
    old, new = await jobs.add_many(2, "e")
    await store.settle([dead(job, blocks=False) for job in await claim(store)])
    await deliver(store)
    await Erasure(store.database, actor="ada").erase(Selection(ids=(new,)), discard=False, why=None)
    assert (await DeadLetters(store.database, actor="ada").redrive(Selection(ids=(old,)))).overtaken == 1


async def add_dead(store, jobs):
    """Adds a dead letter of the entity `e` that does not block its lane."""
    job_id = await jobs.add("e")
    await store.settle([dead(job, blocks=False) for job in await claim(store)])
    return job_id


async def redrive(store, job_id, *, force=False):
    return (await DeadLetters(store.database, actor="ada").redrive(Selection(ids=(job_id,)), force=force)).changed


@pytest.mark.parametrize("deleted_by", ["retention", "settle", "previous release", "erasure"])
@pytest.mark.parametrize(("newer", "redriven"), [("e", 0), ("other", 1)])
async def test_deleted_delivery_overtakes_only_its_own_entitys_dead_letter(store, jobs, deleted_by, newer, redriven):
    old = await add_dead(store, jobs)
    await jobs.add("other")
    await store.settle([dead(job, blocks=False) for job in await claim(store)])
    store.keep_done = deleted_by != "settle"
    new = await jobs.add(newer)
    await deliver(store)
    if deleted_by == "previous release":
        await jobs.connection.execute("DELETE FROM outbox.job WHERE id = %s", [new])
    elif deleted_by == "erasure":
        await Erasure(store.database, actor="ada").erase(Selection(ids=(new,)), discard=False, why=None)
    else:
        await prune_jobs(store.database, 1e-6, limit=10)
    assert await redrive(store, old) == redriven


async def test_other_destinations_retention_of_zero_does_not_skip_a_dead_letter(store, jobs):
    old = await add_dead(store, jobs)
    await prune_jobs(store.database, 0, limit=10, destinations=["b"], ahead_s=60)
    assert await redrive(store, old) == 1


async def test_recovered_dead_letter_can_be_resent_after_retention_deletes_another_entitys_job(store, jobs):
    old = await add_dead(store, jobs)
    await jobs.add("other")
    await deliver(store)
    await redrive(store, old)
    await deliver(store)
    await prune_jobs(store.database, 1e-6, limit=1)
    await resend(store, old)
    assert await deliver(store) == [old]


async def test_forced_dead_letter_stays_overtaken_if_the_newer_job_is_deleted_during_its_retries(store, jobs):
    old = await add_dead(store, jobs)
    await jobs.add("e")
    await deliver(store)
    await redrive(store, old, force=True)
    assert (await prune_jobs(store.database, 1e-6, limit=10)).rows == 1
    await store.settle([dead(job, blocks=False) for job in await claim(store)])
    assert await redrive(store, old) == 0


async def test_deletion_without_the_entity_indexes_counts_for_the_whole_destination(store, jobs):
    await add_dead(store, jobs)
    await jobs.add("e")
    await deliver(store)
    await jobs.connection.execute("DROP INDEX outbox.job_entity")
    await prune_jobs(store.database, 1e-6, limit=10)
    assert await jobs.value("SELECT finished_at <= outbox.pruned_until('a') FROM outbox.job")


@pytest.mark.parametrize("removal", ["delete", "erase", "move"])
async def test_record_of_a_deleted_delivery_lasts_only_as_long_as_the_older_job(store, jobs, removal):
    old = await add_dead(store, jobs)
    await jobs.add("e")
    await jobs.add("other")
    await deliver(store)
    await prune_jobs(store.database, 1e-6, limit=10)
    assert await jobs.value("SELECT count(*) FROM outbox.pruned_lane") == 1
    if removal == "erase":
        await Erasure(store.database, actor="ada").erase(Selection(ids=(old,)), discard=True, why=None)
    elif removal == "delete":
        await jobs.connection.execute("DELETE FROM outbox.job")
    else:
        await jobs.change(old, "destination = 'b'")
        await jobs.connection.execute("DELETE FROM outbox.job")
        await jobs.add("other")
        await prune_jobs(store.database, 1e-6, limit=10)
    assert await jobs.value("SELECT count(*) FROM outbox.pruned_lane") == 0


async def test_jobs_are_skipped_if_the_newest_job_has_an_unsubscribed_topic(store, jobs, ids):
    await jobs.connection.execute("UPDATE outbox.job SET routed = true WHERE id = %s", [ids[2]])
    [plan] = await resend(store, ids[0])
    assert (plan.skipped, plan.unsubscribed, await deliver(store)) == (1, 0, [])
