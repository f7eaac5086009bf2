"""Tells the failures of one database's jobs from those of their destination.

Only an answer of 5xx without a Retry-After can be caused by a job. Such answers open the destination's circuit breaker
like any other failure. If another database then succeeds, those whose last attempt has failed are *suspects*: each
sends one job at a time. A suspect that fails again gets a breaker of its own, and its further failures count only for
that. Its first success ends all this.
"""

from relay.rules.flow.flow_control import FlowControl, Signal


class Blame:
    """Decides whether a failure counts against one destination or against the database that sent the job.

    `now_s` is any monotonic clock in seconds.
    """

    def __init__(self) -> None:
        #: The databases that have had a 5xx without a Retry-After since their last success.
        self.failed: set[str] = set()
        self.suspects: set[str] = set()
        self.breakers: dict[str, FlowControl] = {}

    def judge(self, database: str, outcome: Signal, now_s: float, rng: float, *, by_job: bool, closed: bool) -> Signal:
        """Records an attempt, and returns what it says about the destination.

        `by_job` says that the job may have caused its failure, and `closed` is the state of the destination's breaker.
        """
        if outcome == "success":
            self.forget(database)
            if not closed:
                self.suspects |= self.failed
        if not by_job:
            return outcome
        self.failed.add(database)
        if database not in self.suspects:
            return outcome
        # The first failure still counts for the destination, which may be down again after a single success.
        is_first = database not in self.breakers
        if is_first:
            self.breakers[database] = FlowControl(1)
            self.breakers[database].probe()
        self.breakers[database].take(now_s)
        self.breakers[database].finish(outcome, now_s, rng)
        return outcome if is_first else "neutral"

    def wait_s(self, database: str, now_s: float) -> float:
        """The seconds until a database may send its next probe."""
        return own.wait_s(now_s) if (own := self.breakers.get(database)) else 0.0

    def forget(self, database: str) -> None:
        """Forgets the failures of a database."""
        self.failed.discard(database)
        self.suspects.discard(database)
        self.breakers.pop(database, None)
