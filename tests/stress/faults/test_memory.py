"""Replica memory use with 1 MiB payloads in every slot, and behavior at a memory limit."""

import resource
from pathlib import Path

import pytest

from tests.stress.faults.jobs import Jobs, respond_slowly, stop_replica
from tests.support.installation import Installation, Replica
from tests.support.queries import value
from tests.support.sink import Counter, listening
from tests.support.waiting import eventually

pytestmark = [pytest.mark.timed, pytest.mark.timeout(180)]

MIB = 1_048_576
JOBS, KILLS = 150, 3
BUDGET_MIB = 16
# Base process memory (docs/design/performance.md), plus the payload budget, plus twice the budget as headroom.
LIMIT_MIB = 80 + 3 * BUDGET_MIB
INSERT_15_EACH = """
INSERT INTO outbox.job (topic, destination, payload)
SELECT 't', name, (SELECT to_json(repeat('x', %s))) FROM unnest(%s::text[]) AS name, generate_series(1, 15)
"""
INSERT_PER_ENTITY = """
INSERT INTO outbox.job (topic, destination, entity_key, payload)
SELECT 't', name, %s::text || n, (SELECT to_json(repeat('x', %s)))
  FROM unnest(%s::text[]) AS name, generate_series(1, %s) AS n
"""
ALL_DONE = "SELECT bool_and(status = 'done') FROM outbox.job"
# On a busy machine a request may miss its deadline, which is recorded and counts as an attempt.
RELEASED_UNCHARGED = """
SELECT sum(attempts - 1) = (SELECT count(*) FROM outbox.attempt WHERE error_class <> 'lease_expired')
       AND sum(claims) > sum(attempts)
  FROM outbox.job
"""


def memory(replica: Replica) -> tuple[int, int]:
    """Returns the replica's virtual size (which RLIMIT_AS limits) and resident size, in bytes."""
    size, resident, *_ = map(int, Path(f"/proc/{replica.process.pid}/statm").read_text().split())
    return size * resource.getpagesize(), resident * resource.getpagesize()


def memory_limit(limit_mib: int) -> str:
    """Returns a shell prefix that fakes a cgroup memory limit in a private mount. No real cgroup is changed."""
    limit = f"mount -t tmpfs none /sys/fs/cgroup && cd /sys/fs/cgroup && mkdir memory && echo {limit_mib * MIB}"
    files = "tee memory.max > memory/memory.limit_in_bytes && cd - > /dev/null"
    return f"exec unshare --mount sh -c '{limit} | {files} && exec \"$@\"' sh"


async def kill_at_the_limit(replica: Replica) -> None:
    """Kills the replica as soon as it exceeds LIMIT_MIB, like the OOM killer in a container."""
    await eventually(lambda: memory(replica)[1] > LIMIT_MIB * MIB, "the limit", within_s=30, every_s=0.005)
    await replica.kill()


@pytest.mark.parametrize("compression", ["disable", "enable"])
async def test_payloads_of_1_mib_stay_within_the_payload_budget(
    installation: Installation, jobs: Jobs, report, compression
) -> None:
    jobs.receiver.responder = respond_slowly
    installation.configure(jobs.destinations, replica={"payload_budget_bytes": BUDGET_MIB * MIB})
    await installation.succeed("compression", compression)
    await jobs.insert(JOBS, payload_bytes=MIB - 2)
    replica = await installation.spawn()
    await jobs.all_done(replica)
    report(await jobs.recovers())
    assert replica.peak_mib() < LIMIT_MIB
    assert await stop_replica(replica) == 0
    report(await jobs.verify())


async def test_large_payloads_for_20_destinations_use_at_most_the_budget_plus_100_mib(
    installation: Installation, jobs: Jobs, report
) -> None:
    """The limit comes from docs/deploy/sizing.md."""
    names = [f"shop-{number}" for number in range(20)]
    async with listening(Counter(delay_s=1.5).take) as port:
        each = {"url": f"http://127.0.0.1:{port}/", "deadline_s": 60}
        replica_settings = {"lease_s": 120, "drain_s": 70, "termination_grace_s": 90}
        installation.configure(dict.fromkeys(names, each), replica=replica_settings)
        replica = await installation.spawn()
        # Small jobs go first to ramp up each destination's slots, so that one claim can take all the large jobs.
        for payload_bytes in (10, MIB - 2):
            await jobs.connection.execute(INSERT_15_EACH, [payload_bytes, names])
            await eventually(lambda: value(jobs.connection, ALL_DONE), "all jobs to be done", within_s=80, every_s=0.2)
    report(f"the peak was {replica.peak_mib():.0f} MiB")
    assert replica.peak_mib() <= 256 + 100


async def test_the_default_budget_fits_a_container_of_128_mib(installation: Installation, jobs: Jobs, report) -> None:
    jobs.receiver.responder = respond_slowly
    await jobs.insert(JOBS, payload_bytes=MIB - 2)
    replica = await installation.spawn(shell=memory_limit(128))
    await jobs.all_done(replica)
    report(f"the peak was {replica.peak_mib():.0f} MiB")
    assert replica.peak_mib() < 128
    assert replica.logged("replica_started", payload_budget_bytes=28 * MIB)
    assert not replica.logged("memory_limit_low")


@pytest.mark.parametrize(("destinations", "entities"), [(4, 48), (200, 1)])
async def test_large_jobs_behind_small_ones_fit_a_container_of_128_mib(
    installation: Installation, jobs: Jobs, report, destinations, entities
) -> None:
    names = [f"shop-{number}" for number in range(destinations)]
    async with listening(Counter(delay_s=1.0).take) as port:
        each = {"url": f"http://127.0.0.1:{port}/", "deadline_s": 60}
        replica_settings = {"lease_s": 120, "drain_s": 70, "termination_grace_s": 90}
        installation.configure(dict.fromkeys(names, each), replica=replica_settings)
        # The first jobs ramp up each destination's slots, so that all entities reach their large job together.
        for prefix, payload_bytes in [("other", 10)] * 3 + [("order", 10), ("order", MIB - 2)]:
            await jobs.connection.execute(INSERT_PER_ENTITY, [prefix, payload_bytes, names, entities])
        replica = await installation.spawn(shell=memory_limit(128))
        await eventually(lambda: value(jobs.connection, ALL_DONE), "all jobs to be done", within_s=120, every_s=0.2)
    report(f"the peak was {replica.peak_mib():.0f} MiB")
    assert replica.peak_mib() < 128


async def test_claim_that_runs_out_of_memory_does_not_consume_an_attempt(
    installation: Installation, jobs: Jobs
) -> None:
    installation.configure(jobs.destinations, replica={"lease_s": 600})
    replica = await installation.spawn()
    await jobs.recovers(within_s=60)
    address_space, _ = memory(replica)
    resource.prlimit(replica.process.pid, resource.RLIMIT_AS, (address_space + 24 * MIB, resource.RLIM_INFINITY))
    await jobs.insert(JOBS, payload_bytes=MIB - 2)
    await replica.event("resources_exhausted")
    resource.prlimit(replica.process.pid, resource.RLIMIT_AS, (resource.RLIM_INFINITY, resource.RLIM_INFINITY))
    await jobs.all_done(replica)
    assert await value(jobs.connection, RELEASED_UNCHARGED)
    assert replica.log.count('"resource": "memory"') == 1
    await jobs.verify()


async def test_out_of_memory_kills_consume_attempts_but_lose_no_jobs(
    installation: Installation, jobs: Jobs, report
) -> None:
    jobs.receiver.responder = respond_slowly
    await jobs.insert(JOBS, payload_bytes=MIB - 2)
    for _ in range(KILLS):
        # The default budget of 256 MiB does not fit within the limit.
        await kill_at_the_limit(await installation.spawn("small"))
    assert await value(jobs.connection, "SELECT count(*) FROM outbox.job WHERE status = 'running'") > 0
    installation.configure(jobs.destinations, replica={"payload_budget_bytes": BUDGET_MIB * MIB})
    replica = await installation.spawn("budgeted")
    report(await jobs.recovers())
    await jobs.all_done(replica)
    # With the smaller budget, the replica stays under the same limit.
    assert replica.peak_mib() < LIMIT_MIB
    assert await value(jobs.connection, "SELECT max(attempts) FROM outbox.job") <= KILLS + 1
    assert await stop_replica(replica) == 0
    report(await jobs.verify())
