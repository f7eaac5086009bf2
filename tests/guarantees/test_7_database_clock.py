"""Guarantee 7: one clock. Leases, schedules, retention and signature timestamps use the database's clock."""

import signal
from pathlib import Path

from tests.support.engine.jobs import Jobs
from tests.support.engine.lane import EXPIRED
from tests.support.modes import Mode, modes
from tests.support.queries import until
from tests.support.receiver import Receiver
from tests.support.responders import ResponseBarrier, first_attempt_of

A_DAY_AHEAD = "import time\nright = time.time\ntime.time = lambda: right() + 86400\n"
DONE = "SELECT status = 'done' FROM outbox.job WHERE id = %s"


@modes("single")
async def test_replica_clock_skew_does_not_affect_schedules_leases_or_signature_timestamps(
    mode: Mode, jobs: Jobs, receiver: Receiver, tmp_path: Path
) -> None:
    await mode.configure("shop")
    (tmp_path / "sitecustomize.py").write_text(A_DAY_AHEAD)
    mode.installation.environment["PYTHONPATH"] += f":{tmp_path}"
    head, second = await mode.insert("shop", 2, entity_key="now")
    [later] = await mode.insert("shop", entity_key="later")
    await jobs.change(later, "run_at = now() + interval '1 hour'")
    receiver.responder = hold = ResponseBarrier(first_attempt_of(head))

    await mode.start()

    [arrival] = await receiver.wait_arrived(1)
    epoch_s = await jobs.value("SELECT extract(epoch FROM now())::float8")
    assert abs(int(arrival.headers["webhook-timestamp"]) - epoch_s) < 60
    lease = "SELECT locked_until BETWEEN now() AND now() + interval '90 s' FROM outbox.job WHERE id = %s"
    assert await jobs.value(lease, head)
    hold.release()
    await until(jobs.connection, DONE, second)
    assert [each.sequence for each in receiver.arrivals] == [head, second]
    assert await jobs.statuses() == ["done", "done", "pending"]


@modes("single")
async def test_killed_replicas_job_is_reclaimed_only_after_its_lease_expires_in_the_database(
    mode: Mode, jobs: Jobs, receiver: Receiver
) -> None:
    await mode.configure("shop")
    head, second = await mode.insert("shop", 2, entity_key="held")
    receiver.responder = ResponseBarrier(first_attempt_of(head))
    killed = await mode.start("killed")
    await receiver.wait_arrived(1)
    killed.signal(signal.SIGKILL)
    await killed.ended()
    [quiet] = await mode.insert("shop", entity_key="quiet")
    await mode.start("other")
    await until(jobs.connection, DONE, quiet)
    assert await jobs.statuses(head, second) == ["running", "blocked"]

    await jobs.change(head, EXPIRED)
    await mode.restart_if_run()

    await mode.delivered()
    assert [each.sequence for each in receiver.arrivals] == [head, quiet, head, second]
