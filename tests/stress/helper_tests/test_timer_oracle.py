"""The chaos run's timer oracle detects each kind of violation."""

from datetime import UTC, datetime, timedelta

import pytest

from tests.stress.chaos.oracle import RunResult
from tests.stress.chaos.timers import Call, Job, check

AT = datetime(2030, 1, 1, tzinfo=UTC)
SET, MOVED = Call("e", "timer", run_at=AT), Call("e", "moved", run_at=AT)
IN_TIME, TOO_LATE = Call("e", "paid", took_back=True), Call("e", "paid", took_back=False)
FIRED, PAID = Job(1, "shop", "timer", AT), Job(2, "shop", "paid", AT)


@pytest.mark.parametrize(
    ("calls", "jobs", "waiting", "fault"),
    [
        ([SET], [FIRED, FIRED._replace(id=2, destination="other")], [], None),
        ([SET], [], ["timer"], None),
        ([SET, MOVED], [], ["moved"], None),
        ([SET, IN_TIME], [PAID], [], None),
        ([SET, TOO_LATE], [FIRED, PAID], [], None),
        ([], [FIRED], [], "was never committed"),
        ([SET], [FIRED, FIRED._replace(id=2)], [], "has fired twice"),
        ([SET], [FIRED], ["timer"], "has fired, and still waits"),
        ([SET], [FIRED._replace(created_at=AT - timedelta(seconds=1))], [], "has fired early"),
        ([SET, IN_TIME], [FIRED, PAID], [], "was taken back, and has fired or still waits"),
        ([SET], [], [], "is lost"),
        ([SET, TOO_LATE], [PAID], [], "is lost"),
        ([SET, TOO_LATE], [FIRED._replace(id=3), PAID], [], "has fired after the entity's next job"),
    ],
)
def test_timer_oracle_reports_the_expected_violation(calls, jobs, waiting, fault):
    result = RunResult(0)

    check(calls, jobs, waiting, result)

    assert [each.endswith(fault) for each in result.faults] == [True] if fault else result.faults == []
