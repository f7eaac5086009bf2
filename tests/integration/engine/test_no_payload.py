"""A job whose payload was set to NULL by hand after its first attempt is not started, and harms no other job."""

import pytest

from relay.model.delivery import Settlement
from tests.support.engine.jobs import Jobs, claim, claim_ids
from tests.support.engine.store import Store

NO_PAYLOAD = "payload = NULL, claims = 1"


@pytest.mark.parametrize("entity_key", [None, "k"])
async def test_a_claim_starts_only_the_jobs_around_it(store: Store, jobs: Jobs, entity_key: str | None) -> None:
    before, empty, after = await jobs.add(), await jobs.add(entity_key), await jobs.add()
    await jobs.change(empty, NO_PAYLOAD)
    assert await claim_ids(store) == [before, after]


async def test_a_settle_makes_it_due_without_starting_it(store: Store, jobs: Jobs) -> None:
    _, empty = await jobs.add_many(2, "k")
    [first] = await claim(store)
    await jobs.change(empty, NO_PAYLOAD)
    settled = await store.settle([Settlement(first, "done", chain=True)])
    assert settled.started == []
    assert await jobs.statuses() == ["done", "pending"]
