"""When an attempt fails inside the relay, the suggested fix does not blame the receiver."""

import pytest

from relay.rules.diagnosis.expired_leases import LEASE_ADVICE
from tests.integration.cli.jobs import DEAD, Insert, record_failure
from tests.integration.cli.running import Relay
from tests.support.queries import Connection

pytestmark = pytest.mark.usefixtures("replica")

RETRY = {"attempts": "3", "claims": "3", "run_at": "now() + interval '1 h'"}


async def record(connection: Connection, job: int, error_class: str) -> None:
    await record_failure(connection, job, "no outcome")
    await connection.execute(
        "UPDATE outbox.attempt SET error_class = %s, status = NULL, failed_at = now() - interval '10 min'",
        [error_class],
    )


@pytest.mark.parametrize(
    ("error_class", "advice"),
    [("lease_expired", LEASE_ADVICE), ("internal", "`attempt_crashed`"), ("path", "fix `path` or `query`")],
)
async def test_advice_for_failing_jobs_does_not_blame_the_receiver_for_an_error_in_the_relay(
    relay: Relay, insert: Insert, connection: Connection, error_class: str, advice: str
) -> None:
    await relay("sync")
    await record(connection, await insert(**RETRY), error_class)
    findings = (await relay("status", "--json")).json["findings"]
    [remedy] = [each["remedy"] for each in findings if each["code"] == "jobs_failing"]
    assert advice in remedy
    assert "receiver" not in remedy


async def test_status_job_show_and_dead_groups_commands_print_advice_for_an_expired_lease(
    relay: Relay, insert: Insert, connection: Connection
) -> None:
    await relay("sync")
    job = await insert(entity_key="order", **DEAD)
    await record(connection, job, "lease_expired")
    for command in (["status"], ["job", "show", str(job)], ["dead", "groups"]):
        result = await relay(*command)
        assert LEASE_ADVICE in " ".join((result.out + result.err).split()), command
