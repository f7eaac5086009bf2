"""Claims and deliveries skip the trigger that validates updated jobs. Nothing else does."""

from collections.abc import Awaitable, Callable

import pytest
from psycopg import AsyncConnection, errors

from relay.database.statements import SQL
from relay.engine.settle.store import delivery_parameters
from tests.support.engine.jobs import Jobs, claim, done
from tests.support.engine.store import Store


async def break_a_rule(jobs: Jobs) -> None:
    """Gives every job a `max_attempts` that validation rejects."""
    async with jobs.connection.transaction():
        await jobs.connection.execute("SET LOCAL session_replication_role = replica")
        await jobs.connection.execute("UPDATE outbox.job SET max_attempts = 0")


@pytest.mark.parametrize("start", [claim, lambda store: store.claim_fast("a", batch_size=4)], ids=["batch", "fast"])
async def test_test_servers_validate_claimed_jobs(
    store: Store, jobs: Jobs, start: Callable[[Store], Awaitable[object]]
) -> None:
    await jobs.add("e")
    await break_a_rule(jobs)
    with pytest.raises(errors.CheckViolation, match="job_max_attempts"):
        await start(store)


async def test_test_servers_validate_delivered_jobs(store: Store, jobs: Jobs) -> None:
    await jobs.add("e")
    [job] = await claim(store)
    await break_a_rule(jobs)
    with pytest.raises(errors.CheckViolation, match="job_max_attempts"):
        await store.settle([done(job)])


async def test_delivery_skips_validation_only_until_its_transaction_ends(
    store: Store, jobs: Jobs, connection: AsyncConnection
) -> None:
    """A pooler may give the same session to the application next."""
    job_id = await jobs.add("e")
    [job] = await claim(store)
    await break_a_rule(jobs)
    async with connection.transaction():
        await connection.execute("SET LOCAL outbox.trust_relay = 'on'")
        await connection.execute(SQL["settle_done"], delivery_parameters([done(job)]))
    assert await jobs.statuses() == ["done"]
    with pytest.raises(errors.CheckViolation, match="job_max_attempts"):
        await connection.execute("UPDATE outbox.job SET topic = 'other' WHERE id = %s", [job_id])
