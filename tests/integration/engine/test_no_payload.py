"""A job whose payload was manually set to NULL after its first attempt never starts, and breaks no claim."""

import pytest

from relay.model.delivery import Settlement
from tests.support.engine.jobs import Jobs, claim, claim_ids
from tests.support.engine.store import Store

NO_PAYLOAD = "payload = NULL, claims = 1"


@pytest.mark.parametrize("entity_key", [None, "k"])
async def test_claim_skips_a_job_with_a_null_payload_and_starts_the_other_jobs(
    store: Store, jobs: Jobs, entity_key: str | None
) -> None:
    before, empty, after = await jobs.add(), await jobs.add(entity_key), await jobs.add()
    await jobs.change(empty, NO_PAYLOAD)
    assert await claim_ids(store) == [before, after]


async def test_settle_makes_a_next_job_with_a_null_payload_pending_instead_of_starting_it(
    store: Store, jobs: Jobs
) -> None:
    _, empty = await jobs.add_many(2, "k")
    [first] = await claim(store)
    await jobs.change(empty, NO_PAYLOAD)
    settled = await store.settle([Settlement(first, "done", chain=True)])
    assert settled.started == []
    assert await jobs.statuses() == ["done", "pending"]
