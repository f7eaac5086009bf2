"""Services that share a database each keep their history for their own retention period."""

import random

import pytest

from relay.config.sections import RetentionSection
from relay.database.connection.pool import Database
from relay.maintenance.retention import Pruner
from relay.model.destination import Destination
from relay.model.served import ServedDestinations
from tests.support.queries import Connection, column

DAY_S = 86_400.0
DELIVERED = """
INSERT INTO outbox.job (destination, tenant, topic, payload, status, holds_lane, created_at, run_at, finished_at)
SELECT unnest(%s::text[]), 'acme', 't', '{}', 'done', false, t.at, t.at, t.at
  FROM (SELECT now() - interval '10 days') AS t (at)
"""
LEFT = "SELECT destination FROM outbox.job ORDER BY 1"


def service(database: Database, names: str, *, endpoints: bool = False, **periods: float) -> Pruner:
    served = ServedDestinations([Destination(name, "https://receiver.example") for name in names.split()])
    retention = RetentionSection(**periods)
    return Pruner(
        database, served, lambda: retention, wake=lambda _: None, rng=random.Random(1), serves_endpoints=endpoints
    )


async def test_default_retention_deletes_only_its_own_history_if_another_service_keeps_more(
    connections: Database, connection: Connection
) -> None:
    shop = service(connections, "shop")
    await shop.step()
    await service(connections, "audit", done_s=30 * DAY_S).step()
    await connection.execute(DELIVERED, [["audit", "retired", "shop"]])
    await shop.step()
    assert await column(connection, LEFT) == ["audit", "retired"]


@pytest.mark.parametrize(("both", "left"), [(True, ["ep.x"]), (False, [])])
async def test_endpoints_keep_the_longest_history_of_the_services_that_serve_them(
    connections: Database, connection: Connection, *, both: bool, left: list[str]
) -> None:
    await service(connections, "audit", endpoints=both, done_s=30 * DAY_S).step()
    await connection.execute(DELIVERED, [["ep.x"]])
    await service(connections, "", endpoints=True).step()
    assert await column(connection, LEFT) == left


async def test_attempts_are_kept_for_the_longest_period(connections: Database, connection: Connection) -> None:
    await service(connections, "audit", attempt_s=30 * DAY_S).step()
    await connection.execute(
        "INSERT INTO outbox.attempt (job_id, claim, attempt, failed_at, replica, error_class, detail, duration_s) "
        "SELECT n, 1, 1, now() - n * interval '1 day', 'r', 'timeout', '', 1 FROM unnest('{10,40}'::int[]) n"
    )
    await service(connections, "shop").step()
    assert await column(connection, "SELECT job_id FROM outbox.attempt") == [10]


@pytest.mark.parametrize("names", ["shop old", "shop", "shop new"])
async def test_service_can_shorten_its_retention_while_it_changes_its_destinations(
    connections: Database, connection: Connection, names: str
) -> None:
    await service(connections, "shop old", done_s=30 * DAY_S).step()
    await connection.execute(DELIVERED, [["old", "shop"]])
    await service(connections, names).step()
    assert await column(connection, LEFT) == []


async def test_service_can_shorten_its_retention_while_it_adds_endpoints(
    connections: Database, connection: Connection
) -> None:
    await service(connections, "shop", done_s=30 * DAY_S).step()
    await connection.execute(DELIVERED, [["shop"]])
    await connection.execute(
        "INSERT INTO outbox.replica (name, version, started_at, destinations) VALUES ('r', '1', now(), '{shop}')"
    )
    await service(connections, "shop", endpoints=True, done_s=3_600).step()
    assert await column(connection, LEFT) == []


async def test_new_service_keeps_the_history_of_a_stopped_service_that_has_only_endpoints(
    connections: Database, connection: Connection
) -> None:
    await service(connections, "", endpoints=True, done_s=30 * DAY_S).step()
    await connection.execute(DELIVERED, [["ep.x"]])
    await service(connections, "shop", endpoints=True, done_s=3_600).step()
    assert await column(connection, LEFT) == ["ep.x"]


async def test_running_service_keeps_its_history_although_it_shares_a_destination(
    connections: Database, connection: Connection
) -> None:
    await service(connections, "alerts audit", done_s=30 * DAY_S).step()
    await connection.execute(
        "INSERT INTO outbox.replica (name, version, started_at, destinations) "
        "VALUES ('r', '1', now(), '{alerts,audit}')"
    )
    await connection.execute(DELIVERED, [["audit"]])
    await service(connections, "alerts shop").step()
    assert await column(connection, LEFT) == ["audit"]


async def test_removed_service_is_forgotten_after_its_retention_period(
    connections: Database, connection: Connection
) -> None:
    await service(connections, "audit", done_s=30 * DAY_S).step()
    await connection.execute("UPDATE outbox.service_retention SET recorded_at = now() - interval '31 days'")
    await connection.execute(DELIVERED, [["retired"]])
    await service(connections, "shop").step()
    assert await column(connection, LEFT) == []
