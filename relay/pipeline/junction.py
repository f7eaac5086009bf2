"""Joins the claims of all databases in one dispatcher, so that a receiver does not notice how many there are.

It has all that a replica knows of the configured destinations, which therefore outlasts the sleep of any database.
"""

import asyncio
import random
import time
from collections.abc import Callable, Iterable, Mapping, Sequence

from relay.model.served import ServedDestinations
from relay.model.sleep import Outage
from relay.pipeline.backlogs import Backlogs
from relay.pipeline.dispatch import Dispatcher, Stages
from relay.pipeline.payloads import PayloadBudget
from relay.pipeline.slots import SharedSlots
from relay.rules.flow.flow_control import State


class Junction:
    """The dispatcher of the configured destinations. Each database that is awake has an `Inlet` to it."""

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
            destinations, group=group, wake=self._on_capacity, slots=slots, payloads=payloads, rng=rng
        )
        #: For each database in the list, until `forget`: what to do if a destination calls it while it sleeps.
        self.on_call: dict[str, Callable[[], None]] = {}
        # For each database that claims: what asks it for a claim.
        self._wakes: dict[str, Callable[[str], None]] = {}
        self._backlogs: dict[str, Backlogs] = {}
        destinations.watch(self._on_replaced)

    def backlogs(self, name: str) -> Backlogs:
        """The databases that wait to claim for a destination."""
        if (found := self._backlogs.get(name)) is None:
            found = self._backlogs[name] = Backlogs(
                self.dispatcher.queues[name],
                wake=lambda database: self._wake(database, name),
                call=lambda database: self._call(database, name),
            )
        return found

    # A database that is awake

    def attach(self, database: str, stages: Stages, wake: Callable[[str], None]) -> None:
        """Takes the jobs of a database from now on, until `stop`."""
        self.dispatcher.stages[database], self._wakes[database] = stages, wake

    def leave_turns(self, database: str, backlogs: Backlogs) -> None:
        """Passes a database's turn at one destination on."""
        had_turn = backlogs.quick.has_turn(database) or backlogs.slow.has_turn(database)
        backlogs.leave(database)
        backlogs.publish()
        if had_turn:
            backlogs.invite()

    def stop(self, database: str) -> None:
        """Passes the turns of a database on, since it claims no more; see `Dispatcher.stop`."""
        if self._wakes.pop(database, None) is not None:
            for each in self._backlogs.values():
                self.leave_turns(database, each)
            self.dispatcher.stop(database)

    def has_waiting(self, database: str) -> bool:
        """Whether a claimed job of a database waits for a slot."""
        return any(each.waiting and each.has_waiting(database) for each in self.dispatcher.queues.values())

    # A database that may sleep

    def held(self, database: str, *, retry: bool, waking: bool = False) -> list[str]:
        """The destinations that would hold back a first attempt, or a retry, of a database.

        While it is `waking`, those that have called it do not. Otherwise one that is awake could take its every turn.
        """
        now_s = time.monotonic()
        return [
            name
            for name, each in self._backlogs.items()
            if not (waking and database in each.waitlist.called) and each.holds_back(database, now_s, retry=retry)
        ]

    def line_up(self, database: str, held: Mapping[str, bool]) -> None:
        """Puts a database on the waitlists of these destinations and of no others; True is for only retries."""
        for name, each in self._backlogs.items():
            if name in held:
                each.waitlist.join(database, retries=held[name])
                each.call()
            elif database in each.waitlist.line:
                each.waitlist.leave(database)
                each.call()

    def resume(self, ages_s: Mapping[str, float], asked_s: float) -> None:
        """Applies the resumes that an operator has made, so many seconds before a question that began at `asked_s`."""
        now_s, queues = time.monotonic(), self.dispatcher.queues
        for name, age_s in ages_s.items():
            if name in queues and queues[name].resume(asked_s - age_s, now_s):
                self.dispatcher.reconsider(name)

    def breakers(self, database: str) -> dict[str, tuple[State, float]]:
        """Returns the state and the remaining seconds of each breaker that keeps a database on a waitlist."""
        now_s, found = time.monotonic(), dict[str, tuple[State, float]]()
        for name, each in self._backlogs.items():
            flow = each.queue.flow_of(database, now_s)
            if database in each.waitlist.line and (state := flow.state(now_s)) != "closed":
                # The probe is for another database, and this one may sleep through its failure.
                found[name] = ("open" if state == "half_open" and flow.has_opened else state, flow.wait_s(now_s))
        return found

    def expects_call(self) -> bool:
        """Whether any destination is going to call a database; see `Waitlist.expects_call`."""
        now_s = time.monotonic()
        return any(each.waitlist.expects_call(now_s) for each in self._backlogs.values())

    def recall(self, database: str, outages: Iterable[Outage]) -> None:
        """Takes what a database knows of failing destinations. Each begins with a probe, after its Retry-After."""
        now_s, queues = time.monotonic(), self.dispatcher.queues
        for name, failed_here, wait_s, age_s in outages:
            if name not in queues:
                continue
            flow = queues[name].flow
            if flow.state(now_s) == "closed":
                flow.probe()
            flow.hold(now_s, wait_s or 0.0, since_s=now_s - (age_s or 0.0))
            if failed_here:
                queues[name].blame.failed.add(database)
            # `held` knows only the destinations that have their lines.
            self.backlogs(name)
            self.dispatcher.reconsider(name)

    def forget(self, database: str) -> None:
        """Forgets a database that has left the list."""
        self.line_up(database, {})
        del self.on_call[database]
        for queue in self.dispatcher.queues.values():
            queue.forget(database)

    def _wake(self, database: str, name: str) -> None:
        if wake := self._wakes.get(database):
            wake(name)

    def _call(self, database: str, name: str) -> None:
        if wake := self._wakes.get(database):
            wake(name)
        else:
            self.on_call[database]()

    def _on_capacity(self, name: str) -> None:
        if backlogs := self._backlogs.get(name):
            backlogs.invite()
            backlogs.invite_retries()

    def _on_replaced(self, names: Sequence[str]) -> None:
        for name in names:
            if name not in self.dispatcher.queues and (removed := self._backlogs.pop(name, None)):
                removed.close()
