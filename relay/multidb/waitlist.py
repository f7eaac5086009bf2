"""The databases whose jobs one destination cannot send yet, and the choice of which database to wake next.

A database is waitlisted while it sleeps with blocked jobs, or while too many other databases have requests in flight to
the destination. One database is woken for each job that the destination could start. During an outage, each circuit
breaker probe therefore wakes one database, however many are waiting. A database keeps its position until it has claimed
jobs.
"""

from collections.abc import Callable

from relay.engine.flow.flow_control import FlowControl

#: If a woken database has not claimed within this time, the next database is woken too. The first may be unresponsive,
#: or its server may already have the maximum number of awake databases.
WAKE_TIMEOUT_S = 2.0


class Waitlist:
    """The databases that are waiting for capacity at one destination. `now_s` is monotonic time in seconds."""

    def __init__(self, flow: FlowControl) -> None:
        self._flow = flow
        #: The waiting databases in arrival order. The value is true if the database has only retries to send.
        self.databases: dict[str, bool] = {}
        #: The waiting databases that have been woken, and when.
        self.woken: dict[str, float] = {}

    def join(self, database: str, *, retries: bool = False) -> None:
        """Puts a database on the waitlist. `retries` is true if it has only retries for the destination."""
        self.databases[database] = retries
        self.woken.pop(database, None)

    def leave(self, database: str) -> None:
        self.databases.pop(database, None)
        self.woken.pop(database, None)

    def has_probe_for_other(self, database: str, now_s: float, *, retry: bool) -> bool:
        """Whether the job could be sent only as a circuit breaker probe, and another database is waiting to send one.

        Without this check, every database that is checked for work before the probe is sent would wake up to send it.
        """
        needs_probe = self._flow.state(now_s) != "closed" and (retry or not self._flow.is_sifting)
        return needs_probe and any(name != database for name in self.databases)

    def select_to_wake(self, now_s: float, *, has_competitors: bool, may_send: Callable[[str], bool]) -> list[str]:
        """Selects the databases to wake now. `has_competitors` is true if awake databases are also waiting to claim."""
        flow = self._flow
        free = {retries: flow.free_locally(now_s, retry=retries) for retries in (False, True)}
        if has_competitors and flow.is_progressing(now_s):
            # Awake databases take every slot or rate limit token immediately, so none would ever appear free here.
            # Assume that one is free, unless the circuit breaker forbids the request.
            closed = flow.state(now_s) == "closed"
            free = {False: max(free[False], closed or flow.is_sifting), True: max(free[True], closed)}
        expected = [name for name in self.woken if self.is_expected(name, now_s)]
        # Only retries count against the retry capacity. Otherwise first attempts could starve retries forever.
        retries_left = free[True] - sum(self.databases[name] for name in expected)
        selected: list[str] = []
        for database, retries in self.databases.items():
            if len(expected) + len(selected) >= free[False]:
                break
            if database not in self.woken and (retries_left > 0 or not retries) and may_send(database):
                selected.append(database)
                retries_left -= retries
        self.woken |= dict.fromkeys(selected, now_s)
        return selected

    def expects_wake(self, now_s: float) -> bool:
        """Whether a waiting database will be woken soon, because the destination is only busy and not in an outage."""
        flow = self._flow
        if flow.is_sifting and flow.wait_s(now_s):
            return not all(self.databases.values())
        wait_s = flow.wait_s(now_s)
        return bool(self.databases) and (not wait_s or flow.processed_recently(now_s + wait_s))

    def is_expected(self, database: str, now_s: float) -> bool:
        """Whether the database was woken recently enough that its claim is still expected."""
        return database in self.woken and now_s - self.woken[database] < WAKE_TIMEOUT_S
