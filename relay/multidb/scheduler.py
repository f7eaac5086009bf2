"""Gives all databases one dispatcher, so that a destination's limits apply to all of them together.

The state of the configured destinations, such as their breakers, is kept here. So it outlasts any database's sleep.
"""

import asyncio
import random
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial

from relay.engine.dispatch.budgets import PayloadBudget, SharedSlots
from relay.engine.dispatch.dispatcher import Dispatcher
from relay.engine.dispatch.queue import apply_holds, apply_resumes
from relay.engine.flow.flow_control import State
from relay.model.flow import FlowState, StoredHold
from relay.model.served import ServedDestinations
from relay.multidb.backlogs import DestinationBacklogs
from relay.multidb.queue import SharedQueue
from relay.multidb.server_limits import Permits


class DatabaseScheduler:
    """The dispatcher of the configured destinations. Each database that is awake uses it through a `DatabaseDispatcherPort`."""

    def __init__(
        self,
        destinations: ServedDestinations,
        *,
        group: asyncio.TaskGroup,
        slots: SharedSlots,
        payloads: PayloadBudget,
        rng: random.Random,
    ) -> None:
        self.dispatcher = Dispatcher(
            destinations,
            task_group=group,
            wake=self._on_capacity,
            slots=slots,
            payloads=payloads,
            rng=rng,
            new_queue=partial(SharedQueue, on_hold=self._on_wait),
        )
        #: For each database in the list, until `forget`: the callback that wakes it when a destination has room for its
        #: jobs.
        self.wake_callbacks: dict[str, Callable[[], None]] = {}
        #: For each of them: the callback that stores a long Retry-After which one of its jobs has got.
        self.hold_callbacks: dict[str, Callable[[], None]] = {}
        #: For each of them that may sleep: the limit on the awake databases at its server.
        self.permits: dict[str, Permits] = {}
        # For each database that is awake: the callback that makes it claim for a destination.
        self._wakes: dict[str, Callable[[str], None]] = {}
        self._backlogs: dict[str, DestinationBacklogs] = {}
        destinations.watch(self._on_replaced)

    def backlogs(self, name: str) -> DestinationBacklogs:
        """The databases that wait to claim for a destination."""
        if (found := self._backlogs.get(name)) is None:
            found = self._backlogs[name] = DestinationBacklogs(
                self.dispatcher.queues[name],
                self.permits,
                wake=lambda database: self._wake(database, name),
                wake_waiter=lambda database: self._call(database, name),
            )
        return found

    # A database that is awake

    def attach(self, database: str, wake: Callable[[str], None]) -> None:
        """Lets a database take turns at the destinations, until `stop`. `wake` makes it claim for one of them."""
        self._wakes[database] = wake

    def leave_turns(self, database: str, backlogs: DestinationBacklogs) -> None:
        """Removes a database from a destination's claim orders. If it had the turn, the next database gets it."""
        had_turn = backlogs.fast.has_turn(database) or backlogs.slow.has_turn(database)
        backlogs.leave(database)
        backlogs.publish()
        if had_turn:
            backlogs.grant_turns()

    def stop(self, database: str) -> None:
        """Removes a database from the claim orders of all destinations, and releases its waiting jobs."""
        if self._wakes.pop(database, None) is not None:
            for each in self._backlogs.values():
                self.leave_turns(database, each)
            self.dispatcher.stop(database)

    def has_waiting(self, database: str) -> bool:
        """Whether a claimed job of a database waits for a slot."""
        return any(each.waiting and each.has_waiting(database) for each in self.dispatcher.queues.values())

    # A database that may sleep

    def blocked_destinations(self, database: str, *, retry: bool, waking: bool = False) -> list[str]:
        """Returns the destinations that cannot start a first attempt of this database soon, or with `retry` a retry.

        While the database is `waking`, the destinations that have woken it are left out. Otherwise a database that is
        already awake could take each of its turns.
        """
        now_s = time.monotonic()
        return [
            name
            for name, each in self._backlogs.items()
            if not (waking and database in each.waitlist.woken) and each.would_block(database, now_s, retry=retry)
        ]

    def set_waitlists(self, database: str, held: Mapping[str, bool]) -> None:
        """Puts a database on the waitlists of the destinations in `held`, and removes it from all others.

        A value of True means that the database has only retries for that destination.
        """
        for name, each in self._backlogs.items():
            if name in held:
                each.waitlist.join(database, retries=held[name])
                each.wake_waitlisted()
            elif database in each.waitlist.databases:
                each.waitlist.leave(database)
                each.wake_waitlisted()

    def resume(self, ages_s: Mapping[str, float], asked_s: float) -> None:
        """Lets the destinations send again that an operator has resumed; see `apply_resumes`."""
        for name in apply_resumes(self.dispatcher.queues, ages_s, asked_s):
            self.dispatcher.reschedule(name)

    def breakers(self) -> dict[str, tuple[State, float, bool]]:
        """Returns each breaker that is not closed: its state, the remaining seconds, and whether it is excused."""
        now_s, found = time.monotonic(), dict[str, tuple[State, float, bool]]()
        for name, each in self._backlogs.items():
            flow = each.queue.flow
            if (state := each.queue.reported_state(now_s)) != "closed":
                # The probe may be for another database, and the one that records this may sleep through its failure.
                has_opened = flow.save(now_s).has_opened
                state = "open" if state == "half_open" and has_opened else state
                found[name] = state, flow.wait_s(now_s), each.queue.failure_detector.only_poison_failures(now_s)
        return found

    def awaiting_delivery(self, database: str) -> list[str]:
        """Returns the destinations whose alarms a delivery from this database would end."""
        now_s = time.monotonic()
        return [name for name, each in self._backlogs.items() if each.queue.awaits_delivery(database, now_s)]

    def expects_wake(self) -> bool:
        """Whether any destination will soon wake a database on its waitlist; see `Waitlist.expects_wake`."""
        now_s = time.monotonic()
        return any(each.waitlist.expects_wake(now_s) for each in self._backlogs.values())

    def restore(self, saved: Iterable[tuple[str, FlowState]]) -> None:
        """Restores what earlier runs have recorded of each destination in a database."""
        queues = self.dispatcher.queues
        for name, state in saved:
            if name in queues:
                queues[name].flow.restore(state, time.monotonic())
                self._reconsider(name)

    def apply_holds(self, waits: Iterable[StoredHold], now_epoch_s: float) -> None:
        """Respects each Retry-After that is stored in a database; see `apply_holds`."""
        for name in apply_holds(self.dispatcher.queues, waits, now_epoch_s):
            self._reconsider(name)

    def _reconsider(self, name: str) -> None:
        # `held` reports only destinations that have `DestinationBacklogs`, so this creates them.
        self.backlogs(name)
        self.dispatcher.reschedule(name)

    def forget(self, database: str) -> None:
        """Forgets a database that has left the list."""
        self.set_waitlists(database, {})
        del self.wake_callbacks[database]
        self.hold_callbacks.pop(database, None)
        self.permits.pop(database, None)
        for queue in self.dispatcher.queues.values():
            queue.forget(database)

    def _wake(self, database: str, name: str) -> None:
        if wake := self._wakes.get(database):
            wake(name)

    def _call(self, database: str, name: str) -> None:
        if wake := self._wakes.get(database):
            wake(name)
        else:
            self.wake_callbacks[database]()

    def _on_wait(self, database: str) -> None:
        if store := self.hold_callbacks.get(database):
            store()

    def _on_capacity(self, name: str) -> None:
        if backlogs := self._backlogs.get(name):
            backlogs.grant_turns()
            backlogs.grant_retry_turn()

    def _on_replaced(self, names: Sequence[str]) -> None:
        for name in names:
            if name not in self.dispatcher.queues and (removed := self._backlogs.pop(name, None)):
                removed.close()
