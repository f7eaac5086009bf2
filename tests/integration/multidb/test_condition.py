"""`relay status` reads replicas and destination health in two statements, and a replica may disconnect in between."""

import pytest

from relay.multidb.sleep_status import fallback_condition

JOIN = "INSERT INTO outbox.replica (name, version, started_at, destinations) VALUES ('r', '1', now(), '{shop}')"


@pytest.mark.parametrize(("destination", "served_by"), [("shop", 1), ("mail", 0)])
async def test_replica_that_just_disconnected_still_counts_for_its_destinations(
    connection, open_database, destination, served_by
):
    await connection.execute(JOIN)
    [replicas] = await (await open_database()).transact(("replicas", {}))

    assert fallback_condition(destination, [], replicas).replicas == served_by
