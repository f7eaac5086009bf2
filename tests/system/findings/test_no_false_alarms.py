"""Normal operation produces no findings in the CLI, the dashboard or the API."""

import pytest

from tests.support.cases import long_except
from tests.support.installation import NO_EARLY_TRIES
from tests.support.receiver import status
from tests.system.findings.harness import MODES
from tests.system.findings.scenarios import ALL_DONE, FAILED, insert_for_tenants, refusing, with_endpoints

pytestmark = pytest.mark.parametrize("mode", long_except(MODES, "sleeping"))


async def test_single_retry_and_jobs_waiting_on_a_scheduled_job_cause_no_finding(it):
    it.receiver.responder = refusing("unlucky", 500)
    await it.start()
    await it.insert(5)
    await it.until(ALL_DONE)
    await it.insert(idempotency_key="'unlucky'")
    await it.insert(entity_key="'a'", run_at="now() + interval '1 d'")
    await it.insert(entity_key="'a'", created_at="now() - interval '1 h'")
    await it.until(FAILED)
    await it.until("SELECT count(*) = 1 FROM outbox.job WHERE status = 'blocked'")
    await it.shows()
    [shop] = (await it.api("/databases/north/status" if it.name else "/status"))["destinations"]
    assert (shop["status"]["retrying"], shop["status"]["scheduled"], shop["status"]["later"]) == (1, 1, 2)


@pytest.mark.long
async def test_rollout_that_adds_one_destination_and_retires_another_causes_no_finding(it):
    hook = {"url": it.receiver.url(), "topics": ["audit.*"]}
    await it.start(others={"old": hook})
    await it.sql("UPDATE outbox.destination SET registered_at = now() - interval '1 d'")
    # The running replica keeps the previous configuration.
    replica, previous, it.replica = it.replica, it.file.read_text(), None
    it.configure(others={"new": hook})
    it.file.write_text(previous)
    it.replica = replica
    await it.succeeds("sync", "--retire", "old")
    await it.shows()


@pytest.mark.long
async def test_canceling_the_only_failed_job_clears_the_finding_despite_a_scheduled_job(it):
    it.receiver.responder = status(500)
    await it.start()
    await it.insert()
    await it.insert(run_at="now() + interval '7 d'")
    await it.shows("destination_failing")
    await it.succeeds("job", "cancel", "1", *(("--database", it.name) if it.name else ()))
    await it.shows()


@pytest.mark.long
async def test_outage_of_a_single_endpoint_causes_no_finding(it):
    it.receiver.responder = status(500)
    await with_endpoints(it, 1, it.receiver.url(), retry={"base_s": 7_200, "cap_s": 7_200, **NO_EARLY_TRIES})
    await insert_for_tenants(it)
    await it.until("SELECT failing_since IS NOT NULL FROM outbox.endpoint")
    await it.shows()
    assert (await it.replica.event("endpoint_attempts_failed"))["endpoints"] == 1
    assert it.replica.logged("destination_failing") == []
