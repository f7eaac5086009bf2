"""Jobs that a bulk load inserts with triggers disabled are still routed, rejected or reported."""

import pytest
from psycopg import errors
from psycopg.conninfo import make_conninfo

from relay.database.connection.pool import Database
from relay.database.schema.invalid_jobs import invalid_job_problems
from relay.engine.fleet.store import FleetStore
from relay.maintenance.routing import Router
from relay.model.loop import LoopName
from relay.model.served import ServedDestinations
from relay.operator.bulk.route import Routed, route
from tests.support.queries import column, rows, value
from tests.support.schema.rows import insert, subscribe

LANES = "SELECT destination, array_agg(payload::text ORDER BY id) FROM outbox.job GROUP BY 1 ORDER BY 1"
LOADING = "SET session_replication_role = replica"
EARLIER = {"created_at": "2020-01-01", "run_at": "2020-01-01"}


@pytest.fixture
async def pool(database, connection):
    await subscribe(connection, "one", "order.*")
    await subscribe(connection, "two", "order.*")
    async with Database(make_conninfo(database, options="-c role=outbox_relay"), name="test") as connections:
        yield connections


async def without_triggers(connection, statement):
    """Runs `statement` with the routing trigger disabled, then restores the trigger's default state."""
    switch = "ALTER TABLE outbox.job {} TRIGGER job_route"
    await connection.execute(f"{switch.format('DISABLE')}; {statement}; {switch.format('ENABLE')}")


def by_topic(jobs):
    return (
        "INSERT INTO outbox.job (topic, entity_key, priority, payload)"  # noqa: S608 - a number of the test
        f" SELECT 'order.paid', 'order-1', n % 2, to_json(n) FROM generate_series(1, {jobs}) n"
    )


@pytest.mark.usefixtures("pool")
async def test_job_inserted_with_session_replication_role_replica_is_routed_immediately(connection):
    await connection.execute(LOADING)
    await connection.execute(by_topic(2))
    assert await rows(connection, LANES) == [("one", ["1", "2"]), ("two", ["1", "2"])]


@pytest.mark.parametrize(
    ("columns", "rule"),
    [
        ({"topic": "not a topic"}, "job_topic_is_dotted_words"),
        ({"priority": 7}, "job_priority_is_0_to_3"),
        ({"priority": 7, "destination": None, **EARLIER}, "job_priority_is_0_to_3"),
        ({"destination": "", **EARLIER}, "job_without_destination_is_unrouted"),
        ({"status": "sent"}, "job_status_is_known"),
        ({"status": "running", "claims": 1}, "job_running_has_a_lease"),
    ],
)
async def test_invalid_job_inserted_with_session_replication_role_replica_is_rejected(connection, columns, rule):
    await connection.execute(LOADING)
    with pytest.raises(errors.CheckViolation) as refused:
        await insert(connection, **columns)
    assert refused.value.diag.constraint_name == rule


@pytest.mark.usefixtures("pool")
async def test_replicated_row_with_an_old_created_at_is_not_routed(connection):
    await connection.execute(LOADING)
    await insert(connection, destination=None, **EARLIER)
    assert await rows(connection, "SELECT status, destination FROM outbox.job") == [("pending", None)]


@pytest.mark.usefixtures("pool")
@pytest.mark.parametrize(
    "change", ["ENABLE TRIGGER ALL", f"ENABLE ALWAYS TRIGGER job_route; {LOADING}"], ids=["restored", "always"]
)
async def test_job_is_routed_only_once_if_both_routing_triggers_are_enabled(connection, change):
    async with connection.transaction(force_rollback=True):
        await connection.execute(f"ALTER TABLE outbox.job {change}")
        await connection.execute(by_topic(1))
        await insert(connection, destination=None, topic="invoice.sent", payload="2")
        assert await rows(connection, LANES) == [("one", ["1"]), ("two", ["1"]), (None, ["2"])]


async def test_router_routes_jobs_that_bypassed_the_trigger_in_order(connection, pool):
    await without_triggers(connection, by_topic(450))
    fleet = FleetStore(pool, ServedDestinations([]), name="pod-1")
    await fleet.heartbeat({}, idle=False)
    assert LoopName.ROUTE in fleet.due_loops
    router = Router(pool, actor="pod-1")
    while await router.step() == 0:
        pass
    payloads = [str(number) for number in range(1, 451)]
    assert await rows(connection, LANES) == [("one", payloads), ("two", payloads)]


async def test_job_that_bypassed_the_trigger_counts_as_unrouted_and_can_be_routed_manually(connection, pool):
    await without_triggers(connection, by_topic(2))
    assert await pool.transact(("unrouted", {"cap": 10})) == [[(2,)]]
    for report in (Routed(dry_run=True), Routed(dry_run=False)):
        await route(pool, report, actor="Ada")
        assert report.routed == 2
    assert await column(connection, "SELECT destination FROM outbox.job ORDER BY 1") == ["one", "one", "two", "two"]


async def test_invalid_job_check_reports_the_first_job_with_an_invalid_status(connection, pool):
    await without_triggers(connection, by_topic(20))
    assert await invalid_job_problems(pool) == []
    impossible = "INSERT INTO outbox.job (destination, topic, payload, status) VALUES ('one', 't', '1', 'sent')"
    await without_triggers(connection, f"{impossible}; {by_topic(5)}; {impossible}")
    first = await value(connection, "SELECT min(id) FROM outbox.job WHERE status = 'sent'")
    [problem] = await invalid_job_problems(pool)
    assert problem.is_error
    assert problem.message.startswith(f"job {first} was written while triggers were disabled")
    assert "job_status_is_known" in problem.message
