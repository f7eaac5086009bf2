"""What the failed attempts of a waiting retry say about it. No I/O. Times are on any monotonic clock, in seconds.

A job is *bad* while it fails in the same way before and after another job of its database was delivered. It stays a
*suspect* when it then fails in another way, as it will in an outage. So does a job that the receiver has rejected.
"""

import math
from collections.abc import Sequence
from typing import NamedTuple

from relay.model.delivery import ErrorClass, Way
from relay.model.destination import Destination
from relay.model.fleet import HEARTBEAT_S
from relay.model.flow import STORED_WAIT_S
from relay.rules.outcomes.meaning import RATE_LIMITED, REJECTED, meaning

#: The pause after any failure. One heartbeat publishes a Retry-After, and the next one of another replica reads it.
PAUSE_S = 2 * HEARTBEAT_S
#: A job rests briefly for as long as the promised recovery can take: ten minutes and 90 s.
SHORT_REST_S, YOUNG_S = 55.0, 720.0
_REST_SHARE = 0.25
_HISTORY_ROWS = 50
# Outcomes are dated when they are written, which can swap two that are this close.
_LATER_S = 2.0


def has_outlived(failed_s: float, delivered_s: float) -> bool:
    """Whether the receiver has worked after a failure."""
    return delivered_s > failed_s + _LATER_S


class Failures(NamedTuple):
    """The attempts of a job that have failed in one `way`, from `first_s` to `last_s`.

    `delivered_s` is the latest delivery of another job that preceded one of them. `has_charged` says that they are not
    only early tries since the job's last charged attempt.
    """

    way: Way
    attempts: int
    first_s: float
    last_s: float
    delivered_s: float
    retry_after_s: float
    has_charged: bool

    @property
    def are_bad(self) -> bool:
        """Whether another job was delivered between two of them."""
        return has_outlived(self.first_s, self.delivered_s)


class History(NamedTuple):
    """A waiting retry as it was when it had so many `claims`. `rank` is a random number that breaks ties."""

    id: int
    claims: int
    uncharged: int
    rank: float
    #: How it has failed last, and when it has failed first and last.
    way: Way | None
    first_s: float
    last_s: float = -math.inf
    #: The latest delivery of another job that it knows of.
    delivered_s: float = -math.inf
    #: Until then the receiver may still work on its last request.
    in_work_until_s: float = -math.inf
    is_bad: bool = False
    is_suspect: bool = False
    may_be_outage: bool = False
    #: Whether it is bad, and its answer stops all requests to the destination.
    is_barred: bool = False
    #: Whether it has had as many tries that may have reached the application as it has attempts.
    is_costly: bool = False

    @property
    def rest_s(self) -> float:
        """How long it rests after its last failure, if it is bad or costly. So its tries thin out, but never end."""
        failed_for_s = self.last_s - self.first_s
        return SHORT_REST_S if failed_for_s < YOUNG_S else _REST_SHARE * failed_for_s

    def ready_s(self, rest_s: float) -> float:
        """When it may be tried again after such a rest."""
        return max(self.last_s + max(rest_s, PAUSE_S), self.in_work_until_s)


def judged(job: History, failures: Sequence[Failures], destination: Destination, max_attempts: int) -> History | None:
    """Completes a job's history from its failures, of which the latest is the last. None if it gets no early try."""
    if not failures:
        # Retention has deleted them, so nothing would tell when a rest ends.
        return job if job.uncharged < max_attempts else None
    last = failures[-1]
    if last.way.cause in destination.permanent_statuses:
        return None
    # An outage may end in a rate limit. The early tries that it refuses must not end the timed ones.
    telling = [each for each in failures if each.has_charged or meaning(each.way) is not RATE_LIMITED] or failures
    dear = sum(each.attempts for each in failures if not meaning(each.way).is_cheap)
    # A job that only looks bad, since an outage has returned, is worth a short hold.
    worth_s = STORED_WAIT_S if meaning(last.way).may_be_outage else 0.0
    return job._replace(
        way=last.way,
        last_s=last.last_s,
        delivered_s=max(each.delivered_s for each in failures),
        in_work_until_s=last.last_s + destination.deadline_s * (last.way.cause == ErrorClass.READ),
        is_bad=last.are_bad,
        is_suspect=any(each.are_bad or meaning(each.way) is REJECTED for each in failures),
        may_be_outage=meaning(telling[-1].way).may_be_outage,
        is_barred=last.are_bad and min(last.retry_after_s, destination.retry.retry_after_cap_s) > worth_s,
        is_costly=not meaning(last.way).is_cheap and min(dear, job.uncharged) >= min(max_attempts, _HISTORY_ROWS),
    )
