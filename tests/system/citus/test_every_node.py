"""An outbox on every Citus node: migration, the distributed `new_job` table, and `relay check`."""

import psycopg
import pytest

from relay.database.schema.upgrade import build_script
from tests.support.endpoints.installation import KEY, SECTION
from tests.support.markdown import snippet
from tests.system.citus.cluster import PAGE, Cluster

UNSAFE = "SET citus.enable_unsafe_triggers = on;"
ROLES = "SELECT count(*) FROM pg_roles WHERE rolname LIKE 'outbox%'"


def only(findings: list[tuple[str, str]], level: str) -> str:
    """Asserts that there is exactly one finding and that it has this level, and returns its message."""
    assert [each for each, _ in findings] == [level], findings
    return findings[0][1]


async def test_one_migrate_command_installs_the_full_schema_on_every_node(cluster: Cluster) -> None:
    cluster.installation.environment["ENDPOINT_KEY"] = KEY
    cluster.configure(endpoints=SECTION)
    await cluster.install()
    await cluster.psql(snippet(PAGE, "sql table"))
    assert [await cluster.run(ROLES, group=group) for group in range(3)] == [[(4,)]] * 3
    assert (await cluster.relay("check", "--schema", "--json")).output.count("matches the migrations") == 3
    assert only(await cluster.findings(), "ok").startswith("every node has an outbox, with Citus ")


async def test_committed_job_is_stored_on_the_worker_with_the_customers_shard(cluster: Cluster) -> None:
    await cluster.install_on_every_node()
    statements = snippet(PAGE, "sql insert")
    for group in range(3):
        await cluster.run(statements.replace("COMMIT", "ROLLBACK"), group=group, user="shop")
        await cluster.run(statements, group=group, user="shop")
    home = await cluster.group_of(7)
    assert await cluster.jobs() == [3 if group == home else 0 for group in range(3)]
    assert await cluster.run("SELECT count(*) FROM new_job") == [(0,)]


async def test_table_named_new_job_rejects_inserts_while_its_trigger_is_disabled(cluster: Cluster) -> None:
    await cluster.install_on_every_node()
    await cluster.psql(f"{UNSAFE} ALTER TABLE new_job DISABLE TRIGGER insert_job")
    with pytest.raises(psycopg.errors.CheckViolation, match="new_job_needs_its_trigger"):
        await cluster.run(snippet(PAGE, "sql insert"), user="shop")
    await cluster.psql(only(await cluster.findings(code=1), "fault").partition("does not fire: ")[2])
    await cluster.run(snippet(PAGE, "sql insert"), user="shop")
    assert sum(await cluster.jobs()) == 1


async def test_check_reports_each_citus_misconfiguration(cluster: Cluster) -> None:
    cluster.configure()
    await cluster.install()
    assert "citus.enable_unsafe_triggers" in only(await cluster.findings(), "warning")
    await cluster.psql(snippet(PAGE, "sql table"))

    cluster.configure(replica={"notify": True})
    assert "set replica.notify to false" in only(await cluster.findings(code=1), "fault")

    cluster.configure(where=" AND groupid <> 2")
    unlisted = f"the worker at 127.0.0.1:{cluster.servers[2].port} has an outbox that this relay does not serve"
    assert only(await cluster.findings(code=1), "fault").startswith(unlisted)

    cluster.configure()
    await cluster.run(
        "CREATE FUNCTION pay(customer_id bigint) RETURNS void LANGUAGE plpgsql AS"
        " $$BEGIN INSERT INTO outbox.job (topic, payload) VALUES ('order.paid', '{}'); END$$"
    )
    await cluster.run("SELECT create_distributed_function('pay(bigint)', 'customer_id', colocate_with => 'orders')")
    assert "Citus runs public.pay on a worker or on the coordinator" in only(await cluster.findings(), "warning")
    await cluster.run("DROP FUNCTION pay")

    await cluster.psql("CREATE TABLE shared (LIKE new_job); SELECT create_reference_table('shared')")
    await cluster.psql(f"{UNSAFE} CREATE TRIGGER t BEFORE INSERT ON shared FOR EACH ROW EXECUTE FUNCTION insert_job()")
    assert "each copy of a shard of public.shared" in only(await cluster.findings(code=1), "fault")
    await cluster.run("DROP TABLE shared")

    cluster.servers[2].stop()
    assert "unreachable from the other nodes" in only(await cluster.findings(code=None), "warning")


async def test_check_warns_about_endpoints_on_a_worker(cluster: Cluster) -> None:
    cluster.installation.environment["ENDPOINT_KEY"] = KEY
    cluster.configure(endpoints=SECTION)
    await cluster.install()
    await cluster.psql(snippet(PAGE, "sql table"))
    for group in (0, 1):
        await cluster.run("SELECT outbox.add_endpoint('acme', 'https://acme.example/', '{order.paid}')", group=group)
    assert f"{cluster.servers[1].port} has endpoints" in only(await cluster.findings(), "warning")


async def test_check_reports_an_added_worker_until_it_is_migrated(servers: Cluster) -> None:
    await servers.form(workers=1)
    await servers.install_on_every_node()
    await servers.add(2)
    assert "has no outbox: before it gets a shard" in only(await servers.findings(code=None), "warning")
    await servers.run("SELECT rebalance_table_shards(shard_transfer_mode => 'block_writes')")
    assert "has no outbox, so inserting a job" in only(await servers.findings(code=None), "fault")
    await servers.run("GRANT CREATE ON DATABASE postgres TO owner")
    for command in ("migrate", "sync"):
        await servers.relay(command)
    only(await servers.findings(), "ok")
    await servers.run(
        "INSERT INTO new_job (customer_id, topic, payload) SELECT n, 'order.paid', '{}' FROM generate_series(1, 40) n",
        user="shop",
    )
    coordinator, *workers = await servers.jobs()
    assert (coordinator, sum(workers), min(workers) > 0) == (0, 40, True)


async def test_sql_suggested_by_migrate_fixes_functions_that_citus_copied_to_workers(cluster: Cluster) -> None:
    # The migration script does not disable DDL propagation, so Citus copies its functions to the workers.
    await cluster.run(build_script(), user="owner")
    cluster.configure()
    done = await cluster.relay("migrate", code=None)
    remedy = (done.output + done.error).partition("on this node, run ")[2].partition(" then ")[0]
    for group in (1, 2):
        await cluster.run(remedy, group=group, user="owner")
    await cluster.install_on_every_node()
    assert (await cluster.relay("check", "--schema", "--json")).output.count("matches the migrations") == 3
