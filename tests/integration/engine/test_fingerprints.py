"""Config fingerprints reveal live replicas that disagree on a destination's URL or secrets after a rollout."""

import hashlib
from dataclasses import replace

import pytest

from relay.engine.fleet.fingerprints import FINGERPRINTS_STATEMENT, find_disagreements
from relay.engine.fleet.store import FleetStore
from relay.model.destination import Destination
from relay.model.fleet import HEARTBEAT_TTL_S
from relay.model.served import ServedDestinations
from relay.rules.diagnosis.fingerprints import ROLLOUT_S
from tests.support.engine.fleets import publish_fingerprints
from tests.support.queries import rows

SHOP = Destination("shop", "https://shop.example/hunter2", secrets=(b"hunter2",))
MOVED = replace(SHOP, url="https://staging.example/")
MAIL = Destination("mail", "https://mail.example/")
STORED = "SELECT fingerprint IS NOT NULL, fingerprints FROM outbox.replica ORDER BY name"


@pytest.fixture
async def connections(open_database):
    return await open_database()


class Replica(FleetStore):
    """A `FleetStore` whose served destinations the test can replace."""

    def __init__(self, connections, destinations, name):
        self.served = ServedDestinations(destinations)
        super().__init__(connections, self.served, name=name)


@pytest.fixture
def fleets(connections):
    """A factory that takes one list of destinations per replica, and returns replicas named a, b and c."""
    return lambda *configured: [Replica(connections, each, "abc"[n]) for n, each in enumerate(configured)]


async def found(connections):
    [published] = await connections.transact(FINGERPRINTS_STATEMENT)
    return {name: (each.about, each.groups) for name, each in find_disagreements(published).items()}


async def test_url_mismatch_is_reported_until_a_reload_fixes_it(connections, fleets):
    a, b = fleets([SHOP], [MOVED, MAIL])
    await publish_fingerprints(a, b)
    assert await found(connections) == {"shop": (["url"], [["a"], ["b"]])}
    b.served.replace([SHOP, MAIL])
    await b.heartbeat({}, idle=False)
    assert await found(connections) == {}


async def test_secret_mismatch_is_reported_only_while_both_replicas_are_alive(connections, connection, fleets):
    await publish_fingerprints(*fleets([SHOP], [replace(SHOP, secrets=(b"other",))]))
    assert await found(connections) == {"shop": (["secrets"], [["a"], ["b"]])}
    await connection.execute(
        "UPDATE outbox.replica SET seen_at = now() - %s * interval '1 s' WHERE name = 'b'", [HEARTBEAT_TTL_S + 1]
    )
    assert await found(connections) == {}


async def test_mismatch_is_not_reported_during_the_rollout_period(connections, connection, fleets):
    await publish_fingerprints(*fleets([SHOP], [MOVED]), ago_s=ROLLOUT_S / 2)
    assert [list(each) for _, each in await rows(connection, STORED)] == [["shop"], ["shop"]]
    assert await found(connections) == {}


async def test_rollout_period_for_a_secret_mismatch_starts_only_when_the_secrets_stop_overlapping(connections, fleets):
    a, b = fleets([SHOP], [replace(SHOP, secrets=(b"new", *SHOP.secrets))])
    await publish_fingerprints(a, b)
    assert await found(connections) == {}
    b.served.replace([replace(SHOP, secrets=(b"new",))])
    await publish_fingerprints(a, b, ago_s=0)
    assert await found(connections) == {}


async def test_mismatch_stays_reported_after_an_unrelated_reload_or_a_deleted_replica_row(
    connections, connection, fleets
):
    a, b = fleets([SHOP], [MOVED])
    await publish_fingerprints(a, b)
    b.served.replace([replace(MOVED, headers=(("Authorization", "Bearer renewed"),)), MAIL])
    await publish_fingerprints(a, b, ago_s=0)
    assert list(await found(connections)) == ["shop"]
    await connection.execute("DELETE FROM outbox.replica WHERE name = 'b'")
    await b.heartbeat({}, idle=False)
    assert list(await found(connections)) == ["shop"]


@pytest.mark.parametrize("other", [SHOP, MAIL], ids=["the same destination", "another destination"])
async def test_replicas_without_a_mismatch_store_no_per_destination_fingerprints(connection, fleets, other):
    await publish_fingerprints(*fleets([SHOP], [other]))
    assert await rows(connection, STORED) == [(True, {}), (True, {})]


async def test_single_replica_stores_no_fingerprint(connection, fleets):
    await publish_fingerprints(*fleets([SHOP]))
    assert await rows(connection, STORED) == [(False, {})]


async def test_fingerprints_contain_no_secrets_and_details_are_removed_after_a_rollout(connection, fleets):
    a, b = fleets([SHOP], [MOVED])
    await publish_fingerprints(a, b)
    stored = str(await rows(connection, "SELECT r::text FROM outbox.replica r"))
    assert "since" in stored
    for text in ("hunter2", "example", b"hunter2".hex(), hashlib.sha256(b"hunter2").hexdigest()[:8]):
        assert text not in stored
    await a.leave(idle=False)
    await publish_fingerprints(b)
    assert await rows(connection, STORED) == [(True, {})]


async def test_replica_without_a_fingerprint_is_not_reported_as_a_mismatch(connections, connection, fleets):
    await connection.execute(
        "INSERT INTO outbox.replica (name, version, started_at, destinations) VALUES ('old', '0.1.0', now(), '{shop}')"
    )
    await publish_fingerprints(*fleets([SHOP]))
    assert await rows(connection, STORED) == [(True, {}), (False, {})]
    assert await found(connections) == {}
