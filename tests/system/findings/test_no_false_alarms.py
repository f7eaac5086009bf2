"""Normal operation produces no findings in the CLI, the dashboard or the API."""

import pytest

from tests.support.cases import long_except
from tests.support.installation import NO_EARLY_TRIES
from tests.support.receiver import status
from tests.system.findings.harness import MODES
from tests.system.findings.scenarios import ALL_DONE, FAILED, insert_for_tenants, refusing, with_endpoints

pytestmark = pytest.mark.parametrize("mode", long_except(MODES, "sleeping"))


async def test_single_retry_and_jobs_waiting_on_a_scheduled_job_cause_no_finding(harness):
    harness.receiver.responder = refusing("unlucky", 500)
    await harness.start()
    await harness.insert(5)
    await harness.until(ALL_DONE)
    await harness.insert(idempotency_key="'unlucky'")
    await harness.insert(entity_key="'a'", run_at="now() + interval '1 d'")
    await harness.insert(entity_key="'a'", created_at="now() - interval '1 h'")
    await harness.until(FAILED)
    await harness.until("SELECT count(*) = 1 FROM outbox.job WHERE status = 'blocked'")
    await harness.shows()
    [shop] = (await harness.api("/databases/north/status" if harness.name else "/status"))["destinations"]
    assert (shop["status"]["retrying"], shop["status"]["scheduled"], shop["status"]["later"]) == (1, 1, 2)


@pytest.mark.long
async def test_rollout_that_adds_one_destination_and_retires_another_causes_no_finding(harness):
    hook = {"url": harness.receiver.url(), "topics": ["audit.*"]}
    await harness.start(others={"old": hook})
    await harness.sql("UPDATE outbox.destination SET registered_at = now() - interval '1 d'")
    # The running replica keeps the previous configuration.
    replica, previous, harness.replica = harness.replica, harness.file.read_text(), None
    harness.configure(others={"new": hook})
    harness.file.write_text(previous)
    harness.replica = replica
    await harness.succeeds("sync", "--retire", "old")
    await harness.shows()


@pytest.mark.long
async def test_canceling_the_only_failed_job_clears_the_finding_despite_a_scheduled_job(harness):
    harness.receiver.responder = status(500)
    await harness.start()
    await harness.insert()
    await harness.insert(run_at="now() + interval '7 d'")
    await harness.shows("destination_failing")
    await harness.succeeds("job", "cancel", "1", *(("--database", harness.name) if harness.name else ()))
    await harness.shows()


@pytest.mark.long
async def test_outage_of_a_single_endpoint_causes_no_finding(harness):
    harness.receiver.responder = status(500)
    await with_endpoints(harness, 1, harness.receiver.url(), retry={"base_s": 7_200, "cap_s": 7_200, **NO_EARLY_TRIES})
    await insert_for_tenants(harness)
    await harness.until("SELECT failing_since IS NOT NULL FROM outbox.endpoint")
    await harness.shows()
    assert (await harness.replica.event("endpoint_attempts_failed"))["endpoints"] == 1
    assert harness.replica.logged("destination_failing") == []
