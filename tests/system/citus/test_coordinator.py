"""The outbox on the coordinator of Citus."""

import pytest

from tests.support.markdown import snippet
from tests.support.receiver import Receiver
from tests.system.citus.cluster import PAGE, Cluster

HAS_SCHEMA = "SELECT to_regnamespace('outbox') IS NOT NULL"


async def test_job_on_the_coordinator_commits_together_with_worker_rows_despite_sending_notify(
    cluster: Cluster, receiver: Receiver
) -> None:
    cluster.configure_coordinator(receiver.url())
    await cluster.install()
    await cluster.installation.start()
    statements = snippet(PAGE, "sql coordinator")
    await cluster.run(statements.replace("COMMIT", "ROLLBACK"), user="shop")
    # The replica is idle, so the INSERT sends a NOTIFY. The UPDATE makes both workers join a two-phase commit.
    idle = "BEGIN; UPDATE orders SET version = 1; SELECT pg_notify('any', '');"
    await cluster.run(statements.replace("BEGIN;", idle), user="shop")
    [arrival] = await receiver.wait_for(1)
    assert (arrival.body, "Relay-Database" in arrival.headers) == (b'{"order_id": 42}', False)
    assert await cluster.run("SELECT count(*) FROM outbox.job") == [(1,)]
    assert [await cluster.run(HAS_SCHEMA, group=group) for group in (1, 2)] == [[(False,)]] * 2
    [(level, message)] = await cluster.findings()
    assert (level, message.partition(", with Citus ")[0]) == ("ok", "the outbox is on the coordinator")


async def test_schedule_and_unschedule_work_in_transactions_that_update_worker_rows(
    cluster: Cluster, receiver: Receiver
) -> None:
    cluster.configure_coordinator(receiver.url())
    await cluster.install()
    for calls in (
        "SELECT outbox.schedule('order.reminder', n::text, now(), to_json(n)) FROM generate_series(1, 2) n",
        "SELECT outbox.unschedule('order.reminder', '1')",
    ):
        await cluster.run(";".join(["BEGIN", "UPDATE orders SET version = 1", calls, "COMMIT"]), user="shop")
    await cluster.installation.start()
    assert [each.body for each in await receiver.wait_for(1)] == [b"2"]
    assert await cluster.run("SELECT (SELECT count(*) FROM outbox.timer), count(*) FROM outbox.job") == [(0, 1)]


async def test_migrate_keeps_outbox_tables_local_despite_automatic_sharding_settings(cluster: Cluster) -> None:
    for name in ("use_citus_managed_tables", "enable_schema_based_sharding"):
        await cluster.run(f"ALTER ROLE owner SET citus.{name} = on")
    cluster.configure_coordinator()
    await cluster.relay("migrate")
    assert await cluster.run("SELECT count(*) FROM pg_dist_partition") == [(0,)]


@pytest.mark.parametrize(
    "statement",
    [
        "DROP INDEX outbox.job_running; SELECT create_distributed_table('outbox.job', 'id')",
        "SELECT create_reference_table('outbox.job')",
    ],
)
async def test_check_migrate_and_run_reject_a_job_table_managed_by_citus(cluster: Cluster, statement: str) -> None:
    cluster.configure_coordinator()
    await cluster.install()
    await cluster.psql(f"SET citus.enable_unsafe_triggers = on; {statement}")
    for command in ("check", "migrate", "run"):
        done = await cluster.relay(command, code=None)
        assert "Citus manages outbox.job" in done.output + done.error


async def test_documented_script_makes_a_citus_managed_job_table_local_again(cluster: Cluster) -> None:
    cluster.configure_coordinator()
    await cluster.install()
    await cluster.run(snippet(PAGE, "sql coordinator"), user="shop")
    await cluster.run("SELECT citus_add_local_table_to_metadata('outbox.job')")
    assert "Citus manages outbox.job" in (await cluster.relay("check", code=1)).output
    await cluster.shell(snippet(PAGE, "sh undo"), COORDINATOR_DSN=cluster.dsn())
    for arguments in (["migrate"], ["check", "--schema"]):
        await cluster.relay(*arguments)
    await cluster.run(snippet(PAGE, "sql coordinator"), user="shop")
    assert await cluster.run("SELECT count(DISTINCT id) FROM outbox.job") == [(2,)]
