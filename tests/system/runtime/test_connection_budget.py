"""A replica's connection and payload budgets, and its behavior when it runs out of file descriptors."""

import asyncio
import json
import resource
import sys

import pytest

from tests.support.endpoints.installation import enable
from tests.support.installation import Installation
from tests.support.queries import Connection, rows, until, value
from tests.support.receiver import Receiver
from tests.support.waiting import WAIT_TIMEOUT_S

INSERT = "INSERT INTO outbox.job (topic, destination, payload) SELECT 't', %s, '{}' FROM generate_series(1, %s)"
ALL_DONE = "SELECT bool_and(status = 'done') FROM outbox.job WHERE destination LIKE %s"


async def test_replica_and_check_command_warn_if_max_in_flight_exceeds_its_share_of_the_budget(
    installation: Installation, receiver: Receiver
) -> None:
    shop = {"url": receiver.url(), "max_in_flight": 71}
    await enable(installation, destinations={"shop": shop}, replica={"connection_budget": 160})
    warning = "shop has a max_in_flight of 71, but one destination gets at most 70 of a budget of 160"
    assert warning in (await installation.command("check", "--json")).output
    [logged] = (await installation.start()).logged("connection_budget_low")
    assert warning in logged["why"]


@pytest.mark.linux
async def test_replica_raises_its_soft_open_file_limit_to_fit_the_connection_budget(
    installation: Installation, receiver: Receiver
) -> None:
    installation.configure({"shop": {"url": receiver.url()}}, replica={"connection_budget": 640})
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    script = f'ulimit -Sn 256 && exec "{sys.executable}" -m relay run'
    process = await asyncio.create_subprocess_shell(
        script, env=installation.environment, stderr=asyncio.subprocess.PIPE
    )
    try:
        assert process.stderr is not None
        async with asyncio.timeout(WAIT_TIMEOUT_S):
            while (started := json.loads(await process.stderr.readline()))["event"] != "replica_started":
                pass
        assert started["connection_budget"] == 640
        assert resource.prlimit(process.pid, resource.RLIMIT_NOFILE) == (640 + 40 + 68, hard)
    finally:
        process.kill()
        await process.communicate()


@pytest.mark.linux
async def test_running_out_of_file_descriptors_counts_no_attempt_and_is_logged_once(
    installation: Installation, connection: Connection, receiver: Receiver
) -> None:
    installation.configure({"shop": {"url": receiver.url(), "failing_after_s": 0.001}})
    await installation.succeed("sync")
    replica = await installation.start()
    await until(connection, "SELECT count(*) = 1 FROM outbox.replica")
    soft, hard = resource.prlimit(replica.process.pid, resource.RLIMIT_NOFILE)
    resource.prlimit(replica.process.pid, resource.RLIMIT_NOFILE, (3, hard))
    await connection.execute(INSERT, ("shop", 30))
    assert "ulimit -n" in (await replica.event("resources_exhausted", resource="file descriptors"))["advice"]
    await until(connection, "SELECT min(claims) >= 2 FROM outbox.job")
    resource.prlimit(replica.process.pid, resource.RLIMIT_NOFILE, (soft, hard))
    await until(connection, ALL_DONE, "shop")
    assert {each.headers["Relay-Attempt"] for each in receiver.arrivals} == {"1"}
    assert await value(connection, "SELECT count(*) FROM outbox.attempt") == 0
    assert await rows(connection, "SELECT failing_since FROM outbox.destination") == [(None,)]
    assert (len(replica.logged("resources_exhausted")), replica.logged("breaker_opened")) == (1, [])


@pytest.mark.linux
async def test_replica_without_free_file_descriptors_shuts_down_with_exit_code_0(installation, receiver):
    installation.configure({"shop": {"url": receiver.url()}})
    replica = await installation.start()
    resource.prlimit(replica.process.pid, resource.RLIMIT_NOFILE, (3, 3))
    assert await replica.stop() == 0


async def test_replica_and_check_command_warn_if_the_payload_budget_exceeds_memory(
    installation: Installation, receiver: Receiver
) -> None:
    installation.configure({"shop": {"url": receiver.url()}}, replica={"payload_budget_bytes": 1 << 40})
    warning = f"replica.payload_budget_bytes is {1 << 40} (1,048,576 MiB), which does not fit"
    findings = map(json.loads, (await installation.command("check", "--json")).output.splitlines())
    [finding] = [each for each in findings if each["subject"] == "memory"]
    assert finding["level"] == "warning"
    assert finding["sentence"].startswith(warning)
    replica = await installation.start()
    assert [each["why"] for each in replica.logged("memory_limit_low")] == [finding["sentence"]]
    assert replica.logged("replica_started", payload_budget_bytes=1 << 40)
