"""The databases whose jobs one destination holds back, and which of them it next wakes for a claim (a *call*).

A database waits here while it sleeps, or while its failures keep it from claiming
(`relay.rules.databases.failure_attribution`). The destination calls as many databases as it could start jobs. So during
an outage each probe wakes one database, however many wait. A database keeps its position until it has claimed. Probes
go first to databases that have not failed.
"""

from collections.abc import Collection

from relay.rules.databases.failure_attribution import Blame
from relay.rules.flow.flow_control import FlowControl

#: A called database may be silent, or wait for a place. After so long, the next one is called as well.
LAPSE_S = 2.0


class Waitlist:
    """The databases that wait for room at one destination. `now_s` is any monotonic clock in seconds.

    `rivals` are the databases that are awake, and take turns to claim for the destination.
    """

    def __init__(self, flow: FlowControl, blame: Blame) -> None:
        self._flow = flow
        self._blame = blame
        #: Each database, and whether it has only retries.
        self.line: dict[str, bool] = {}
        #: Those of them that were called, and when.
        self.called: dict[str, float] = {}

    def join(self, database: str, *, retries: bool = False) -> None:
        """Puts a database on the waitlist. With `retries`, it has only retries for the destination."""
        self.line[database] = retries
        self.called.pop(database, None)

    def leave(self, database: str) -> None:
        """Takes a database out of the line."""
        self.line.pop(database, None)
        self.called.pop(database, None)

    def bars(self, database: str, now_s: float, rivals: Collection[str]) -> bool:
        """Whether a database must wait for a call because of its failures."""
        if database not in self._blame.failed:
            return False
        if self._blame.wait_s(database, now_s):
            return True
        if self._flow.state(now_s) == "closed" or self._is_expected(database, now_s):
            return False
        return any(each != database for each in rivals) or self.has_probe_for_other(database, now_s)

    def has_probe_for_other(self, database: str, now_s: float) -> bool:
        """Whether the breaker is not closed, and another database already waits to send the next probe.

        Without this test, every database that is visited before the probe is sent would wake for it.
        """
        return self._flow.state(now_s) != "closed" and any(each != database for each in self.line)

    def call(self, now_s: float, rivals: Collection[str]) -> list[str]:
        """Returns the databases to call now."""
        flow, failed = self._flow, self._blame.failed
        free = {retries: flow.free_alone(now_s, retry=retries) for retries in (False, True)}
        closed = flow.state(now_s) == "closed"
        if closed and rivals and flow.is_moving(now_s):
            # Databases that are awake take each slot or token at once, so none would ever be seen free.
            free = {retries: max(1, each) for retries, each in free.items()}
        expected = sum(self._is_expected(each, now_s) for each in self.called)
        if expected >= free[False]:
            return []
        waiting = [each for each in self.line if each not in self.called and not self._blame.wait_s(each, now_s)]
        if not closed:
            preferred = [each for each in waiting if each not in failed]
            waiting = preferred if preferred or not failed.issuperset(rivals) else waiting
        calls: list[str] = []
        for database in waiting:
            if expected + len(calls) < free[self.line[database]]:
                calls.append(database)
        self.called |= dict.fromkeys(calls, now_s)
        return calls

    def expects_call(self, now_s: float) -> bool:
        """Whether a database in the line waits only for its turn, and not for the end of an outage.

        After a failed probe, one that has not failed waits for the next. Otherwise the jobs of another could make the
        destination seem down in every run.
        """
        waiting = {each for each in self.line if not self._blame.wait_s(each, now_s)}
        if not self._flow.wait_s(now_s):
            return bool(waiting)
        return self._flow.is_first_wait(now_s) and bool(self._blame.failed) and not waiting <= self._blame.failed

    def _is_expected(self, database: str, now_s: float) -> bool:
        return database in self.called and now_s - self.called[database] < LAPSE_S
