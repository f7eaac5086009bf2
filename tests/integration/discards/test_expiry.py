"""The background scan applies a destination's discard rules to its waiting jobs in batches."""

import random
from dataclasses import replace

import pytest
from psycopg import sql

from relay.config.sections import RetentionSection
from relay.database.connection.pool import Database
from relay.discards import expiry
from relay.discards.expiry import Discarder
from relay.discards.store import DiscardStore
from relay.model.destination import Destination
from relay.model.served import ServedDestinations
from tests.support.engine.jobs import Jobs
from tests.support.queries import Connection

AGED = Destination("a", "http://127.0.0.1/", max_age_s=3_600)
OLD = sql.SQL("now() - interval '2 h'")


async def test_scan_stops_discarding_after_its_rule_is_removed(
    connections: Database, connection: Connection, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(expiry, "_BATCH_SIZE", 2)
    jobs, served = Jobs(connection), ServedDestinations([AGED])
    for lane in range(6):
        await jobs.add(f"e{lane}", created_at=OLD)
    discards = DiscardStore(connections, on_discarded=lambda _: None)
    discarder = Discarder(discards, served, RetentionSection, rng=random.Random(1))
    await discarder.scan()
    before = await jobs.statuses()
    assert set(before) == {"discarded", "pending"}
    served.replace([replace(AGED, max_age_s=None)])
    while await discarder.scan() == 0:
        pass
    assert await jobs.statuses() == before
