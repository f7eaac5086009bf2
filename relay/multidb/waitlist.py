"""The databases whose jobs one destination holds back, and which of them it next wakes for a claim (a *call*).

A database waits here while it sleeps, or while too many others have a request open. The destination calls as many
databases as it could start jobs. So during an outage each probe wakes one database, however many wait. A database keeps
its position until it has claimed.
"""

from collections.abc import Callable

from relay.engine.flow.flow_control import FlowControl

#: A called database may not answer, or may wait for a permit. After this time, the next one is called as well.
WAKE_TIMEOUT_S = 2.0


class Waitlist:
    """The databases that wait for room at one destination. `now_s` is any monotonic clock in seconds."""

    def __init__(self, flow: FlowControl) -> None:
        self._flow = flow
        #: Each database, and whether it has only retries.
        self.databases: dict[str, bool] = {}
        #: The waiting databases that were called, and when.
        self.woken: dict[str, float] = {}

    def join(self, database: str, *, retries: bool = False) -> None:
        """Puts a database on the waitlist. With `retries`, it has only retries for the destination."""
        self.databases[database] = retries
        self.woken.pop(database, None)

    def leave(self, database: str) -> None:
        self.databases.pop(database, None)
        self.woken.pop(database, None)

    def has_probe_for_other(self, database: str, now_s: float, *, retry: bool) -> bool:
        """Whether a job could only be the next probe, and another database already waits to send that.

        Without this test, every database that is visited before the probe is sent would wake for it.
        """
        needs_probe = self._flow.state(now_s) != "closed" and (retry or not self._flow.is_sifting)
        return needs_probe and any(each != database for each in self.databases)

    def select_to_wake(self, now_s: float, *, has_competitors: bool, may_send: Callable[[str], bool]) -> list[str]:
        """Returns the databases to call now. Rivals are databases that are awake, and take turns to claim."""
        flow = self._flow
        free = {retries: flow.free_locally(now_s, retry=retries) for retries in (False, True)}
        if has_competitors and flow.is_progressing(now_s):
            # Databases that are awake take each slot or token at once, so none would ever be seen free.
            closed = flow.state(now_s) == "closed"
            free = {False: max(free[False], closed or flow.is_sifting), True: max(free[True], closed)}
        expected = [each for each in self.woken if self.is_expected(each, now_s)]
        # Only retries count against the room for retries, or the first attempts of others could fill it for ever.
        retries_left = free[True] - sum(self.databases[each] for each in expected)
        calls: list[str] = []
        for database, retries in self.databases.items():
            if len(expected) + len(calls) >= free[False]:
                break
            if database not in self.woken and (retries_left > 0 or not retries) and may_send(database):
                calls.append(database)
                retries_left -= retries
        self.woken |= dict.fromkeys(calls, now_s)
        return calls

    def expects_wake(self, now_s: float) -> bool:
        """Whether a database on the waitlist waits only for its turn or for a full receiver, and not for an outage."""
        flow = self._flow
        if flow.is_sifting and flow.wait_s(now_s):
            return not all(self.databases.values())
        wait_s = flow.wait_s(now_s)
        return bool(self.databases) and (not wait_s or flow.processed_recently(now_s + wait_s))

    def is_expected(self, database: str, now_s: float) -> bool:
        """Whether a database was called, and may still come."""
        return database in self.woken and now_s - self.woken[database] < WAKE_TIMEOUT_S
