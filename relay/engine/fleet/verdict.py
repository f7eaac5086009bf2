"""Decides whether failed attempts show that a destination is failing. No I/O. Times are monotonic, in seconds.

Events, the automatic pause, findings, metrics and the log all follow this verdict. The first row that fits applies.

| the attempt has failed                                                            | it counts against the receiver |
|-----------------------------------------------------------------------------------|--------------------------------|
| before any replica's last delivery                                                | no                             |
| and its job is not *bad*; see `relay.engine.early.history`                        | yes                            |
| with an answer that judges one job, such as 422                                   | no                             |
| like that of another bad job, and nothing was delivered for `failing_after_s`     | yes                            |
| otherwise                                                                         | no                             |

Several bad jobs count because an outage that returns makes all its jobs look bad, and they may block every entity.
"""

import math
from collections.abc import Sequence
from typing import NamedTuple

from relay.engine.dispatch.health import FailedAttempt
from relay.engine.early.history import has_outlived
from relay.rules.outcomes.meaning import REJECTED, UNSENDABLE, meaning

_SEVERAL = 2
# Failures between deliveries that are this close are no outage.
_QUIET_S = 10.0
# First attempts confirm an outage once they have failed for this long, since their retries may be hours away.
_LASTING_S = 60.0


class Stored(NamedTuple):
    """What a database knows of a destination: its last delivery, and which bad jobs have failed since."""

    delivered_s: float = -math.inf
    bad_jobs: Sequence[int] = ()
    #: Since when it is failing.
    failing_s: float = math.inf


class Verdict(NamedTuple):
    """The `latest` failure that counts, if there is one, and the new value of `Stored.bad_jobs`."""

    latest: FailedAttempt | None
    bad_jobs: Sequence[int]
    #: Whether it is more than a failure that a first retry may mend.
    is_confirmed: bool = False
    #: Whether the destination has already used up its `failing_after_s`.
    has_lasted: bool = False


def judge(failures: Sequence[tuple[FailedAttempt, float]], stored: Stored, failing_after_s: float) -> Verdict:
    """Judges failed attempts. Each comes with the time at which its job has first failed in that way."""
    counted, doubtful = list[FailedAttempt](), list[FailedAttempt]()
    for each, first_s in failures:
        if each.at_s <= stored.delivered_s:
            continue
        if not (each.may_be_bad and has_outlived(first_s, stored.delivered_s)):
            counted.append(each)
        elif meaning(each.failure.way) not in {REJECTED, UNSENDABLE}:
            doubtful.append(each)
    bad_jobs = list(dict.fromkeys([*stored.bad_jobs, *(each.job_id for each in doubtful)]))[:_SEVERAL]
    late = [each for each in doubtful if each.at_s >= stored.delivered_s + failing_after_s]
    if has_lasted := bool(late) and len(bad_jobs) >= _SEVERAL:
        counted += late
    if not counted:
        return Verdict(None, bad_jobs)
    latest = max(counted, key=lambda each: each.at_s)
    is_repeated = latest.at_s >= stored.failing_s + _LASTING_S or not all(each.is_first for each in counted)
    # The first failure of a new installation is probably a mistake in its configuration.
    is_confirmed = stored.delivered_s == -math.inf or (is_repeated and latest.at_s >= stored.delivered_s + _QUIET_S)
    return Verdict(latest, bad_jobs, is_confirmed, has_lasted)
