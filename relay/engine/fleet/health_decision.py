"""Decides whether failed attempts show that a destination is failing. No I/O. Times are monotonic, in seconds.

Events, the automatic pause, findings, metrics and the log all follow this verdict. The first row that fits applies.

| the attempt has failed                                                            | it counts against the receiver |
|-----------------------------------------------------------------------------------|--------------------------------|
| before any replica's last delivery                                                | no                             |
| and the receiver was not reached, or its job is not *bad*                         | yes                            |
| with a job-specific error, such as 422                                            | no                             |
| and nothing was delivered for `failing_after_s`, although its lane has new jobs   | yes, unless a body rejects it  |
| like that of another bad job, and nothing was delivered for `failing_after_s`     | yes                            |
| otherwise                                                                         | no                             |

A job is bad while it fails in the same way before and after another job of its database was delivered. An outage that
returns makes all its jobs look bad. A new job would show the outage by its own failure, but not one that waits behind a
bad job in its lane, and at a quiet destination there may be none. It takes two new jobs in that lane, since one is what
the entities of a quiet destination get by turns.

A response body that fails `success_when` can reject one job or report an outage. New jobs in the lane do not tell the
two apart, because an entity keeps producing jobs after one is rejected. A second failing job is needed as evidence.
"""

import math
from collections.abc import Sequence
from typing import NamedTuple

from relay.engine.dispatch.failure_detector import FailedAttempt
from relay.model.delivery import AttemptError, BodyCheckError, FailureMode
from relay.rules.outcomes.categories import REJECTED, UNSENDABLE, categorize, delivered_after_failure
from relay.rules.outcomes.classify import parse_body_error
from relay.rules.outcomes.web_page import match_web_page

_SEVERAL = 2
# Failures between deliveries that are this close are no outage.
_QUIET_S = 10.0
# First attempts confirm an outage once they have failed for this long, since their retries may be hours away.
_LASTING_S = 60.0


class StoredHealth(NamedTuple):
    """What a database knows of a destination: its last delivery, and which bad jobs have failed since."""

    delivered_s: float = -math.inf
    poison_jobs: Sequence[int] = ()
    #: Since when it is failing.
    failing_since_s: float = math.inf
    #: The failed jobs whose lanes have got two or more new jobs since the last delivery.
    blocking_jobs: Sequence[int] = ()


class HealthDecision(NamedTuple):
    """The `latest` failure that counts, if there is one, and the new value of `StoredHealth.poison_jobs`."""

    latest_failure: FailedAttempt | None
    poison_jobs: Sequence[int]
    #: Whether it is more than a failure that a first retry may mend.
    is_confirmed: bool = False
    #: Whether the destination has already used up its `failing_after_s`.
    is_sustained: bool = False


def evaluate_failures(
    failures: Sequence[tuple[FailedAttempt, float]], stored: StoredHealth, failing_after_s: float
) -> HealthDecision:
    """Judges failed attempts. Each comes with the time at which its job has first failed in that way."""
    counted, doubtful, has_lasted = list[FailedAttempt](), list[FailedAttempt](), False
    for each, first_s in failures:
        if each.at_s <= stored.delivered_s:
            continue
        if not (each.may_be_poison and delivered_after_failure(first_s, stored.delivered_s)):
            counted.append(each)
        elif _is_job_specific(each.failure):
            continue
        elif (
            each.job_id in stored.blocking_jobs
            and each.at_s >= stored.delivered_s + failing_after_s
            and not _is_rejected_by_body(each.failure)
        ):
            counted.append(each)
            has_lasted = True
        else:
            doubtful.append(each)
    bad_jobs = list(dict.fromkeys([*stored.poison_jobs, *(each.job_id for each in doubtful)]))[:_SEVERAL]
    late = [each for each in doubtful if each.at_s >= stored.delivered_s + failing_after_s]
    if late and len(bad_jobs) >= _SEVERAL:
        counted, has_lasted = counted + late, True
    if not counted:
        return HealthDecision(None, bad_jobs)
    latest = max(counted, key=lambda each: each.at_s)
    is_repeated = latest.at_s >= stored.failing_since_s + _LASTING_S or not all(
        each.is_first_failure for each in counted
    )
    # The first failure of a new installation is probably a mistake in its configuration.
    is_confirmed = stored.delivered_s == -math.inf or (is_repeated and latest.at_s >= stored.delivered_s + _QUIET_S)
    return HealthDecision(latest, bad_jobs, is_confirmed, has_lasted)


def _is_job_specific(failure: AttemptError) -> bool:
    # Retries treat every failed body check as a server error, but a 409 in `also_delivered` is still about one job.
    mode = FailureMode(failure.status) if failure.status and parse_body_error(failure.detail) else failure.mode
    return categorize(mode) in {REJECTED, UNSENDABLE}


def _is_rejected_by_body(failure: AttemptError) -> bool:
    """Whether a complete response failed `success_when`. A web page is more likely a maintenance page."""
    is_complete = parse_body_error(failure.detail) not in {None, BodyCheckError.INCOMPLETE, BodyCheckError.TIMED_OUT}
    return is_complete and not match_web_page(failure.response)
