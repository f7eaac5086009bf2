"""A statement's lease frees its reserved memory, and reports a result that could not be read."""

import asyncio

import pytest

from relay.database.connection.pool import Database
from relay.engine.lease_owner import LeaseOwner


@pytest.mark.parametrize(
    ("error", "is_unacked"), [(MemoryError, True), (TimeoutError, False), (asyncio.CancelledError, False)]
)
def test_failed_statement_frees_its_memory_and_is_unacknowledged_only_if_memory_ran_out(error, is_unacked):
    unacked: list[str] = []
    owner = LeaseOwner(Database("", name="unopened"), "replica", 60.0, on_unacked_claim=unacked.append)
    with pytest.raises(error), owner.new_lease(3) as lease:  # noqa: PT012
        assert owner.payloads.in_use == 3 * lease["inline_bytes"] > 0
        raise error
    assert (owner.payloads.in_use, unacked) == (0, [lease["locked_by"]] if is_unacked else [])
