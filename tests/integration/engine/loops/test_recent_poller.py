"""`RecentPoller`, which checks the newest jobs during a mass failure (more than 16 failing destinations)."""

import math

import pytest

from relay.engine.claim.loops import Claimer, RecentPoller
from tests.support.engine.policy import PolicyHarness
from tests.support.engine.stage import insert
from tests.support.engine.store import Store
from tests.support.queries import Connection


async def test_recent_poll_finds_only_the_newest_due_jobs_of_unpaused_destinations(
    store: Store, connection: Connection
) -> None:
    await connection.execute(
        "INSERT INTO outbox.destination (name, paused_at, paused_why) VALUES ('paused', now(), 'x')"
    )
    await connection.execute(
        "INSERT INTO outbox.job (topic, destination, payload, run_at)"
        " SELECT 't', name, '{}', now() + CASE name WHEN 'later' THEN interval '1 h' ELSE '0' END"
        " FROM unnest('{old,shop,shop,later,paused}'::text[]) name"
    )
    assert await store.poll_recent(limit=4) == ["shop"]


@pytest.mark.parametrize(
    ("crowded", "hears", "next_claim_s"), [(True, False, 0.0), (True, True, math.inf), (False, False, math.inf)]
)
async def test_recent_poller_triggers_a_claim_only_if_many_destinations_fail_and_listen_is_off(
    store: Store, connection: Connection, *, crowded: bool, hears: bool, next_claim_s: float
) -> None:
    replica = PolicyHarness()
    replica.announce()
    assert await Claimer(store, replica.policy, on_claimed=lambda _jobs, _since_s: None).step() == math.inf
    replica.is_listening = hears
    await insert(connection, 1)
    await RecentPoller(store, replica.policy, is_mass_failure=lambda: crowded).step()
    assert replica.policy.next_claim_in_s() == next_claim_s


async def test_recent_poller_ignores_destinations_that_the_replica_does_not_serve(
    store: Store, connection: Connection
) -> None:
    replica = PolicyHarness()
    replica.announce()
    await Claimer(store, replica.policy, on_claimed=lambda _jobs, _since_s: None).step()
    replica.is_listening = False
    await connection.execute("INSERT INTO outbox.job (topic, destination, payload) VALUES ('t', 'other', '{}')")
    await RecentPoller(store, replica.policy, is_mass_failure=lambda: True).step()
    assert replica.policy.next_claim_in_s() == math.inf
